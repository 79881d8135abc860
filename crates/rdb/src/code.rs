//! The constants of the RDB format.

use crc::{CRC_64_REDIS, Crc, Table};

pub(crate) static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

pub(crate) const VERSION_REDIS_88: u16 = 14;
pub(crate) const VERSION_REDIS_810: u16 = 15;
/// The first version of Valkey's own. Valkey leaves all lower ones to Redis.
pub(crate) const VERSION_VALKEY: u16 = 80;

// The value type byte before a key, which gives the encoding of its value.
pub(crate) const STRING: u8 = 0;
pub(crate) const LIST: u8 = 1;
pub(crate) const SET: u8 = 2;
pub(crate) const SORTED_TEXT: u8 = 3;
pub(crate) const HASH: u8 = 4;
pub(crate) const SORTED: u8 = 5;
pub(crate) const MODULE: u8 = 7;
pub(crate) const HASH_ZIPMAP: u8 = 9;
pub(crate) const LIST_ZIPLIST: u8 = 10;
pub(crate) const SET_INTSET: u8 = 11;
pub(crate) const SORTED_ZIPLIST: u8 = 12;
pub(crate) const HASH_ZIPLIST: u8 = 13;
pub(crate) const LIST_ZIPLISTS: u8 = 14;
pub(crate) const STREAM: u8 = 15;
pub(crate) const HASH_LISTPACK: u8 = 16;
pub(crate) const SORTED_LISTPACK: u8 = 17;
pub(crate) const LIST_LISTPACKS: u8 = 18;
pub(crate) const STREAM_COUNTED: u8 = 19;
pub(crate) const SET_LISTPACK: u8 = 20;
pub(crate) const STREAM_ACTIVE: u8 = 21;
/// Valkey and the release candidates of Redis 7.4 use this type byte for different encodings of a hash.
pub(crate) const HASH_EXPIRIES: u8 = 22;
pub(crate) const HASH_LISTPACK_EXPIRIES: u8 = 23;
/// Only in Valkey.
pub(crate) const PATH_HASH: u8 = 23;
pub(crate) const HASH_EARLIEST: u8 = 24;
pub(crate) const HASH_LISTPACK_EARLIEST: u8 = 25;
pub(crate) const STREAM_PRODUCERS: u8 = 26;
pub(crate) const STREAM_RELEASED: u8 = 27;
pub(crate) const ARRAY: u8 = 28;
pub(crate) const HASH_OWN_TEMPLATE_LISTPACK: u8 = 29;
pub(crate) const HASH_TEMPLATE_LISTPACK: u8 = 30;
pub(crate) const HASH_OWN_TEMPLATE: u8 = 31;
pub(crate) const HASH_TEMPLATE: u8 = 32;
pub(crate) const BITMAP: u8 = 33;
pub(crate) const SET_LISTPACK_EARLIEST: u8 = 34;
pub(crate) const SET_EARLIEST: u8 = 35;
/// Servers number their types upwards from 0, and their opcodes downwards from 255.
pub(crate) const TYPE_MAX: u8 = 127;

// The opcodes, which introduce everything other than a key.
/// In Redis, the next key must not be evicted.
pub(crate) const BLESSED: u8 = 241;
/// In Redis, the fields that some hashes share.
pub(crate) const TEMPLATE: u8 = 242;
/// In Redis, modules' metadata for the next key; in Valkey, slots that were being imported.
pub(crate) const NOTES: u8 = 243;
pub(crate) const SLOT_SIZES: u8 = 244;
pub(crate) const FUNCTIONS: u8 = 245;
pub(crate) const MODULE_DATA: u8 = 247;
pub(crate) const IDLE: u8 = 248;
pub(crate) const FREQUENCY: u8 = 249;
pub(crate) const PROPERTY: u8 = 250;
pub(crate) const SIZES: u8 = 251;
pub(crate) const END_MS: u8 = 252;
pub(crate) const END_SECONDS: u8 = 253;
pub(crate) const DATABASE: u8 = 254;
pub(crate) const LAST: u8 = 255;

// The prefixes of a number that follows in four or eight bytes.
pub(crate) const NUMBER_32: u8 = 0x80;
pub(crate) const NUMBER_64: u8 = 0x81;
/// The first byte of an LZF-compressed string.
pub(crate) const COMPRESSED: u8 = 0xc3;

// Flags of an entry of a stream.
pub(crate) const DELETED: i64 = 1;
pub(crate) const SAME_FIELDS: i64 = 2;

/// Redis's default XADD IDMP settings, as in [`Part::Retention`](crate::Part::Retention).
pub const RETENTION: (u64, u64) = (100, 100);
