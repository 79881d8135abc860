//! From stored bytes to text: each layer is decompressed, then the text becomes UTF-8 with line feeds.
//!
//! Every reader here ends only where its format says that it does. A file that is cut short is an error.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, ISO_2022_JP, UTF_8};
use flate2::bufread::GzDecoder;
use lz4_flex::frame::FrameDecoder;

use crate::error::{Error, Result};
use crate::input::format::Dialect;
use crate::input::kind::{HEAD_BYTES, Kind, ends_lines_with_return, refusal};

/// The maximum number of compression layers, since a crafted file can unpack to itself.
const LAYERS_MAX: usize = 4;
const BUFFER_BYTES: usize = 64 << 10;
/// The base-2 logarithm of the largest compression window that `zstd --long` uses.
const ZSTD_WINDOW_LOG_MAX: u32 = 31;

type Stream = BufReader<Box<dyn Read>>;

/// Returns a reader of the decompressed and decoded content. `name` is for errors.
pub(crate) fn content(
    mut bytes: Box<dyn Read>,
    name: &str,
    dialect: &Dialect,
) -> io::Result<Box<dyn Read>> {
    let refuse = |what| Err(io::Error::other(refusal(name, what)));
    for _ in 0..=LAYERS_MAX {
        let (kind, stream) = peek(bytes, |head| Kind::of(head, dialect))?;
        bytes = match kind {
            Kind::Gzip => Box::new(Frames(Some(GzDecoder::new(stream)))),
            Kind::Bzip2 => Box::new(Frames(Some(bzip2::bufread::BzDecoder::new(stream)))),
            Kind::Lz4 => Box::new(Frames(Some(FrameDecoder::new(Unending(stream))))),
            Kind::Xz => Box::new(lzma_rust2::XzReader::new(stream, true)),
            Kind::Zstd => {
                let mut decoder = zstd::stream::read::Decoder::with_buffer(stream)?;
                decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
                Box::new(decoder)
            }
            _ if dialect.is_bytes() => return Ok(Box::new(stream)),
            Kind::Zip => return refuse("a zip archive inside a packed file"),
            Kind::Foreign(what) => return refuse(what),
            Kind::Text(encoding) => return text(stream, encoding, name),
        };
    }
    refuse("packed in too many layers")
}

/// Passes the first bytes to `judge`. Returns its verdict, and a stream of all bytes.
pub(super) fn peek<T>(
    mut bytes: Box<dyn Read>,
    judge: impl Fn(&[u8]) -> T,
) -> io::Result<(T, Stream)> {
    let mut head = Vec::with_capacity(HEAD_BYTES);
    bytes
        .by_ref()
        .take(HEAD_BYTES as u64)
        .read_to_end(&mut head)?;
    let verdict = judge(&head);
    let all: Box<dyn Read> = Box::new(Cursor::new(head).chain(bytes));
    Ok((verdict, BufReader::with_capacity(BUFFER_BYTES, all)))
}

/// Returns `bytes` as text. They are a bad record unless they are UTF-8.
pub(crate) fn utf8(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes).map_err(|_| {
        Error::bad_record(
            "the text is not UTF-8: convert it, or name the encoding of all input files, such as --encoding \
             windows-1252",
        )
    })
}

fn text(
    stream: Stream,
    encoding: Option<&'static Encoding>,
    name: &str,
) -> io::Result<Box<dyn Read>> {
    let utf8: Box<dyn Read> = match encoding {
        Some(encoding) => Box::new(Recoded {
            stream,
            decoder: Some(encoding.new_decoder()),
            // ISO-2022-JP has only bytes below 128, so it always passes for UTF-8.
            as_utf8: (encoding != ISO_2022_JP).then(|| UTF_8.new_decoder_without_bom_handling()),
            is_altered: false,
            name: name.to_owned(),
            text: Cursor::default(),
            offset: 0,
        }),
        None => Box::new(stream),
    };
    Ok(match peek(utf8, ends_lines_with_return)? {
        (true, stream) => Box::new(Returns {
            stream,
            after_return: false,
        }),
        (false, stream) => Box::new(stream),
    })
}

/// A decompressor that reads one compressed frame, and no byte after it.
trait Frame: Read {
    fn begin(stream: Stream) -> Self;
    fn end(self) -> Stream;
}

impl Frame for GzDecoder<Stream> {
    fn begin(stream: Stream) -> Self {
        Self::new(stream)
    }

    fn end(self) -> Stream {
        self.into_inner()
    }
}

impl Frame for bzip2::bufread::BzDecoder<Stream> {
    fn begin(stream: Stream) -> Self {
        Self::new(stream)
    }

    fn end(self) -> Stream {
        self.into_inner()
    }
}

impl Frame for FrameDecoder<Unending> {
    fn begin(stream: Stream) -> Self {
        Self::new(Unending(stream))
    }

    fn end(self) -> Stream {
        self.into_inner().0
    }
}

/// Decodes consecutive frames, skipping the zeros with which tapes and disks pad their blocks.
struct Frames<F>(Option<F>);

impl<F: Frame> Read for Frames<F> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while let Some(frame) = &mut self.0 {
            let read = frame.read(into)?;
            if read > 0 || into.is_empty() {
                return Ok(read);
            }
            if let Some(mut stream) = self.0.take().map(F::end)
                && skip_zeros(&mut stream)?
            {
                self.0 = Some(F::begin(stream));
            }
        }
        Ok(0)
    }
}

fn skip_zeros(stream: &mut Stream) -> io::Result<bool> {
    loop {
        let bytes = match stream.fill_buf() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            bytes => bytes?,
        };
        match bytes.iter().take_while(|byte| **byte == 0).count() {
            0 => return Ok(!bytes.is_empty()),
            zeros => stream.consume(zeros),
        }
    }
}

/// Turns the end of the file into an error, since the lz4 decoder would take it for the end of a frame.
struct Unending(Stream);

impl Read for Unending {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.0.read(into)? {
            0 if !into.is_empty() => Err(io::Error::other("an lz4 frame has no end")),
            read => Ok(read),
        }
    }
}

/// Converts text of another encoding to UTF-8. An invalid character is an error, and is not replaced.
///
/// Most encodings accept any bytes, and would turn a file in UTF-8 among the others into `MÃ¼ller`. So it is
/// an error if the whole file is valid UTF-8, and decoding has changed it.
struct Recoded {
    stream: Stream,
    /// The decoder of the source encoding; `None` once the whole stream is decoded.
    decoder: Option<Decoder>,
    /// Checks the same bytes as UTF-8; `None` once they are not.
    as_utf8: Option<Decoder>,
    is_altered: bool,
    name: String,
    text: Cursor<Vec<u8>>,
    offset: usize,
}

impl Read for Recoded {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.text.fill_buf()?.is_empty()
            && let Some(decoder) = &mut self.decoder
        {
            let bytes = self.stream.fill_buf()?;
            let (last, mut text) = (bytes.is_empty(), vec![0; BUFFER_BYTES]);
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(bytes, &mut text, last);
            self.as_utf8.take_if(|utf8| {
                let (bytes, mut ignored) = (&bytes[..read], vec![0; read + 4]);
                self.is_altered |= *bytes != text[..written];
                let (result, ..) =
                    utf8.decode_to_utf8_without_replacement(bytes, &mut ignored, last);
                // UTF-16 has a zero in each ASCII character.
                result != DecoderResult::InputEmpty || bytes.contains(&0)
            });
            self.stream.consume(read);
            self.offset += read;
            if matches!(result, DecoderResult::Malformed(..)) {
                let (name, offset) = (decoder.encoding().name(), self.offset);
                return Err(io::Error::other(format!(
                    "no character of {name} before byte {offset}: see --encoding"
                )));
            }
            if last && self.is_altered && self.as_utf8.is_some() {
                return Err(io::Error::other(Error::Lasting(format!(
                    "{} is UTF-8, which --encoding {} would garble: save it with a byte order mark, or \
                     convert the other files to UTF-8 and leave out --encoding",
                    self.name,
                    decoder.encoding().name()
                ))));
            }
            text.truncate(written);
            self.text = Cursor::new(text);
            if last {
                self.decoder = None;
            }
        }
        self.text.read(into)
    }
}

/// Converts line ends that are a carriage return, with or without a line feed, to line feeds.
struct Returns {
    stream: Stream,
    after_return: bool,
}

impl Read for Returns {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let (read, mut kept) = (self.stream.read(into)?, 0);
            for at in 0..read {
                let byte = into[at];
                if !(self.after_return && byte == b'\n') {
                    into[kept] = if byte == b'\r' { b'\n' } else { byte };
                    kept += 1;
                }
                self.after_return = byte == b'\r';
            }
            if kept > 0 || read == 0 {
                return Ok(kept);
            }
        }
    }
}
