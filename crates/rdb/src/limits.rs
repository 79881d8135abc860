//! Every limit of the readers. A value beyond one is skipped, and the caller gets
//! [`Part::TooLarge`](crate::Part::TooLarge).

/// The most bytes that are preallocated for a length read from the input, which may be bogus. It also limits
/// the size of a JSON document that is converted from CBOR.
pub const CHUNK_BYTES_MAX: u64 = 64 << 20;

/// The longest string, element, packed collection or command that is read into memory, as in Redis.
pub const STRING_BYTES_MAX: u64 = 512 << 20;

/// The most arguments of one command or one stream entry: as many as a request to kvorum may have.
pub const ARGS_MAX: u64 = 1 << 20;

/// The most pending entries of a consumer group. They are buffered, since their consumers come after them.
pub const PENDING_MAX: u64 = 1 << 22;

/// The size limit of all templates of hashes in a file, which are held until its end. A file with more is
/// refused.
pub const TEMPLATES_BYTES_MAX: usize = 96 << 20;

/// The most memory that an RDB reader uses, apart from the strings of the element that it is reading. This
/// bound follows from the other limits in this file.
pub const MEMORY_BYTES_MAX: usize = 512 << 20;

/// The size limit of a Bloom filter's bits. They are buffered whole, as RDB interleaves them with metadata.
pub const FILTER_BYTES_MAX: u64 = STRING_BYTES_MAX;

/// The most layers of a scalable Bloom filter. Each layer halves the error rate, which underflows a double
/// after about this many halvings.
pub const FILTER_LAYERS_MAX: usize = 1000;

/// The most hash functions of a Bloom filter's layer: as many as the smallest error rate needs.
pub(crate) const FILTER_HASHES_MAX: u32 = 1100;

/// The deepest nesting of a CBOR document, which is read by recursion.
pub(crate) const DOCUMENT_DEPTH_MAX: usize = 128;
