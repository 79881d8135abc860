//! Programs drawn by chance, with every kind of statement, expression and call.
//!
//! Most operands fit their operator, so that programs get far. The others give errors, which parts of the
//! program catch and tell the host.

use kvorum_base::Prng;

/// Numbers `a`, `b`, `u`; a text `s`; a table `t`; objects `o`, `p`; functions `f`, `g`; anything in `x`,
/// `y`.
const BEGINNING: &str = "local note, m, u = host.note, {}, 3
for _, e in ipairs{'add', 'mul', 'unm', 'concat', 'eq', 'lt', 'index', 'newindex', 'call'} do
  m['__' .. e] = function(l, r) u = u + 1 note(e, l, r) return u, r end
end
local o, p = setmetatable({}, m), setmetatable({}, m)
local function f(...) return u, ... end
local function g(n) if n < 1 then return 0 end return 1 + g(n - 1) end
local a, b, s, t, x, y = 1, 2, 'ab c', {4, 5, 6, k = 7, f = f}
";

// A capital behind `$` stands for a Number, a Value, a List, a Place, a Function, a Block or a Statement.
const NUMBERS: &str = "a|b|u|0|1|2|-1|2.5|t.k|t[1]|#s|#t|$N + $N|$N - $N|$N * $N|$N / $N|$N % $N|\
    $N ^ $N|- $N|($N)|($V)|'3' + $N|o + $N|$N * p|- o|o[$V]|o($L)|f($L)|t:f($L)|g($N)|s:len()|\
    select('#', $L)|($V and $N or $N)|collectgarbage('count')|math.floor($N)|#($V)|(0/0)";

const VALUES: &str = "nil|true|false|x|y|s|t|o|p|f|'text'|...|(...)|KEYS[1]|$N|$N|$N|$N|$F|not $V|\
    $V and $V|$V or $V|$V == $V|$V ~= $V|($N < $N)|($N <= $N)|($N > $N)|($N >= $N)|(o <= p)|o == p|\
    (s > 'a')|($V < $V)|s .. $N|$N .. s .. o .. s|$V .. $V|{}|{$L}|{k = $V, $V, [$V] = $V, $L}|t[$V]|\
    ($V).k|($V)($L)|($V):f($L)|($F)($L)|($F)($L)|pcall($F, $L)|pcall($L)|xpcall($F, $F)|unpack(t)|\
    tostring($V)|s:rep($V)|s:gsub('%a', $F)|s:gsub('.', o)|s:gmatch('.')()|cjson.encode($V)|coroutine|\
    setmetatable({}, {__index = $F}).k|setmetatable({}, {__call = $F})($L)|\
    setmetatable({}, {__call = $V})()|loadstring('return ...')($L)";

const LISTS: &str = "$V|$V|$N|$V, $V|$V, $L|$V, ...|$V, f($L)";

const PLACES: &str = "x|y|x|y|x|y|t.z|t[a]|t[$V]|o.k|o[x]|f($L).k|x.k|m.__le|global";

const FUNCTIONS: &str = "function(...) $B end|function(x, ...) $B return $L end|\
    function(x, y, ...) local a, b, t = 2, 3, {1, k = 2, f = f} $B return $L end|\
    function(x) local y return x, y end|function(...) return $V end|function(...) error('e', $N) end";

const BLOCKS: &str = "$S|$S $S|$S $S $S|$S note(a, b, x, y);|";

const STATEMENTS: &str = "note($L);|note($L);|note(pcall($F, $L));|a = $N;|b = $N;|u = $N;|$P = $V;|\
    $P, $P = $L;|a, t[a], b = b, $V, a;|local a = $N;|local x;|local x = $L;|local x, y = $L;|\
    local function f(x, ...) $B return $N, $L end|function t:f(...) $B return $N, self end|\
    if $V then $B end|if $N < $N then $B else $B end|if $V then $B elseif $V then $B else $B end|\
    do $B end|if $V then return $L end|if $V then return f($L) end|if $V then return end|\
    for a = 1, 3 do $B end|for b = $N, $N, $N do $B if $V then break end end|\
    for x, y in pairs(t) do $B end|for a in ipairs(t) do $B if $V then break end $B end|\
    for s, x, y in s:gmatch('%a') do $B end|for x, y in $L do $B break end|\
    for x in $F, $L do $B if $V then break end end|for x in string.rep, s:len() do end|\
    local i = 0 while i < 2 do i = i + 1 $B end|while $V do $B break end|\
    repeat local x = $V; $B until x or $V;|repeat $B if $V then break end until true;|\
    table.sort({3, 1, 2}, $F);|if $V then error($V, $N) end|if $V then host.fail($V) end";

pub(crate) fn program(prng: &mut Prng) -> String {
    let mut text = BEGINNING.to_owned();
    let caught = "note(pcall(function(...) local a, b, x, y = 1, 2 $S $B end, 8, s)) ";
    let depth = prng.range(2, 7) as u32;
    expand(prng, &(caught.repeat(3) + "$B return $V"), depth, &mut text);
    text
}

fn expand(prng: &mut Prng, form: &str, depth: u32, text: &mut String) {
    let mut parts = form.split('$');
    text.extend(parts.next());
    for part in parts {
        let (kind, rest) = part.split_at(1);
        let (forms, leaves) = match kind {
            "N" => (NUMBERS, "a|b|u|1|2"),
            "V" => (VALUES, "a|s|x|t|nil|7"),
            "L" => (LISTS, "a|x, y|..."),
            "P" => (PLACES, "x|y"),
            "F" => (FUNCTIONS, "f"),
            "B" => (BLOCKS, "|note(a, x);"),
            _ => (STATEMENTS, "a = a + 1;|note(b, y);"),
        };
        let forms: Vec<&str> = if depth > 0 { forms } else { leaves }.split('|').collect();
        if prng.chance(1, 3) {
            text.push('\n');
        }
        let form = forms[prng.index(forms.len())];
        expand(prng, form, depth.saturating_sub(1), text);
        text.push_str(rest);
    }
}
