//! Every limit of the readers. A value beyond one is passed over, and the caller gets
//! [`Part::TooLarge`](crate::Part::TooLarge).

/// The most bytes that are reserved for a length which the input only claims, and the longest document that
/// is made of CBOR.
pub const PIECE_BYTES_MAX: u64 = 64 << 20;

/// The longest string, element, packed collection or command that is held: as long as in Redis.
pub const STRING_BYTES_MAX: u64 = 512 << 20;

/// Words of one command or one entry of a stream: as many as a request to kvorum may have.
pub const WORDS_MAX: u64 = 1 << 20;

/// Pending entries of one group. The file names their consumers only after all of them, so they are held.
pub const PENDING_MAX: u64 = 1 << 22;

/// The most memory that a reader takes, beside the strings of one element. It follows from the limits above.
pub const MEMORY_BYTES_MAX: usize = 512 << 20;

/// The bits of a Bloom filter, in bytes. Its header is spread among them, so they are held like a string.
pub const FILTER_BYTES_MAX: u64 = STRING_BYTES_MAX;

/// The layers of a Bloom filter. Each has half the error rate of the last, which a double allows about so
/// often.
pub const FILTER_LAYERS_MAX: usize = 1000;

/// The hash functions of a layer: as many as the smallest error rate needs.
pub(crate) const FILTER_HASHES_MAX: u32 = 1100;

/// The nesting of a document in CBOR, which is read by recursion.
pub(crate) const DOCUMENT_DEPTH_MAX: usize = 128;
