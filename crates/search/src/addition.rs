//! FT.ADD, which writes a hash. It runs as a fixed script, so that its conditions and its write are atomic.

use kvorum_resp::ArgsBuf;

use crate::error::{Error, Result};
use crate::syntax::{ArgCursor, Grammar, number};
use crate::text::Language;

/// The hash fields for the score, the language and the payload of FT.ADD. FT.GET omits them, as in Redis.
pub(crate) const OPTION_FIELDS: [&[u8]; 3] = [b"__score", b"__language", b"__payload"];

/// The Lua script that implements FT.ADD. ARGV has REPLACE, PARTIAL and NOCREATE as 0 or 1, and then the
/// fields. The shebang makes a shard that is out of memory refuse the script before its DEL. The loop keeps
/// each HSET within the limit of Lua's `unpack`.
const SCRIPT: &str = "#!lua
local kind = redis.call('TYPE', KEYS[1]).ok
if kind == 'none' then
  if ARGV[3] == '1' then return {err = 'ERR Document does not exist'} end
elseif kind ~= 'hash' then return {err = 'ERR Invalid Redis key'}
elseif ARGV[1] == '0' then return {err = 'ERR Document already exists'}
elseif ARGV[2] == '0' then redis.call('DEL', KEYS[1]) end
for at = 4, #ARGV, 1000 do redis.call('HSET', KEYS[1], unpack(ARGV, at, math.min(at + 999, #ARGV))) end
return {ok = 'OK'}";

/// Translates the arguments of FT.ADD after the index name into an EVAL.
pub fn script_of_add(words: &[&[u8]]) -> Result<ArgsBuf> {
    let mut words = ArgCursor::new(words);
    let (key, score) = (words.value_of("FT.ADD")?, words.value_of("FT.ADD")?);
    let factor = number(score).ok_or_else(|| Error::new("Could not parse document score"))?;
    if !(0.0..=1.0).contains(&factor) {
        return Err(Error::new("Score must be between 0 and 1"));
    }
    let (mut replaces, mut is_partial, mut must_exist) = (false, false, false);
    let (mut language, mut payload) = (None, None);
    while !words.accept("FIELDS") {
        let option = (words.option()).ok_or_else(|| Error::new("No field list found"))?;
        match option.as_str() {
            "REPLACE" => replaces = true,
            "PARTIAL" => is_partial = true,
            "NOCREATE" => must_exist = true,
            "LANGUAGE" => language = Some(words.value_of(&option)?),
            "PAYLOAD" => payload = Some(words.value_of(&option)?),
            _ => return Err(Error::unsupported("argument", option)),
        }
    }
    language.map(Language::parse).transpose()?;
    if !words.rest().len().is_multiple_of(2) {
        return Err(Error::new("Fields must be specified in FIELD VALUE pairs"));
    }
    let flags = [replaces, is_partial, must_exist].map(|flag| if flag { b"1" } else { b"0" });
    let mut eval: ArgsBuf = [b"EVAL", SCRIPT.as_bytes(), b"1", key].iter().collect();
    flags.iter().for_each(|flag| eval.push(*flag));
    words.rest().iter().for_each(|word| eval.push(word));
    let score = (factor < 1.0 || is_partial).then_some(score);
    for (name, value) in OPTION_FIELDS.into_iter().zip([score, language, payload]) {
        if let Some(value) = value {
            eval.push(name);
            eval.push(value);
        }
    }
    Ok(eval)
}
