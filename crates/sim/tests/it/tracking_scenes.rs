//! Scenes of client tracking. The simulator plays them at kvorum, and a process test at Redis.

/// In each scene a tracking client sends the lines with `>`, and another client those with `!`. The other
/// lines are all that the tracking client gets. A later invalidation shows that no earlier one is on its way,
/// since all keys have one slot. `@` makes them those of this run alone.
pub(crate) const SCENES: &[&str] = &[
    "> CLIENT TRACKING on; GET @a; HGET @h f; GET @z | OK | nil | nil | nil
     ! SET @a 1 | invalidate @a | ! SET @a 2; SET @other 1; HSET @h f v | invalidate @h
     ! DEL @z; SET @z 1 | invalidate @z",
    "> CLIENT TRACKING on; GET @a | OK | nil | > SET @a 1 | OK | invalidate @a
     > GET @a; GET @z | 1 | nil | ! SET @z 1 | invalidate @z
     > INCR @a; GET @a | 2 | invalidate @a | 2",
    "> CLIENT TRACKING on NOLOOP; MGET @a @z | OK | nil nil | > SET @a 1; INCR @a | OK | 2
     ! SET @z 1 | invalidate @z",
    "> CLIENT TRACKING on OPTIN; GET @a; CLIENT CACHING yes; MULTI; PTTL @b; GET @c; EXEC; GET @d
     OK | nil | OK | OK | QUEUED | QUEUED | -2 nil | nil
     ! MSET @a 1 @d 1 @b 1 @c 1 | invalidate @b | invalidate @c",
    "> CLIENT TRACKING on OPTOUT; CLIENT CACHING no; GET @a; GET @z | OK | OK | nil | nil
     ! MSET @a 1 @z 1 | invalidate @z",
    "> CLIENT TRACKING on BCAST PREFIX @p | OK | ! MSET @p2 1 @q 1 @p1 1 | invalidate @p1 @p2
     > DEL @p1 | 1 | invalidate @p1 | ! SET @p3 1 PX 300 | invalidate @p3 | invalidate @p3",
    "> CLIENT TRACKING on BCAST NOLOOP PREFIX @; SET @a 1 | OK | OK | ! SET @z 1 | invalidate @z",
    "> CLIENT TRACKING on; EVAL_RO return(redis.call('GET',KEYS[1])) 1 @a | OK | nil
     ! EVAL redis.call('SET',ARGV[1],1) 1 @other @a | invalidate @a",
    "> CLIENT TRACKING on; EVAL_RO return{redis.call('GET',ARGV[1])} 1 @y @b | OK | nil
     ! SET @other 1; SET @b 1 | invalidate @b | ! SET @b 2; SET @a 1
     > MULTI; EVAL redis.call('SET',ARGV[2],1)return(redis.call('GET',ARGV[1])) 1 @z @b @c; GET @a; EXEC
     OK | QUEUED | QUEUED | 2 1 | ! SET @c 2; SET @b 3 | invalidate @b",
    "> CLIENT TRACKING on OPTIN; EVAL_RO return(redis.call('GET',ARGV[1])) 1 @a @b | OK | nil
     > CLIENT CACHING yes; EVAL return(redis.call('GET',ARGV[1])) 1 @a @c | OK | nil
     ! MSET @b 1 @c 1 | invalidate @c",
    "> CLIENT TRACKING on; GET @a; CLIENT TRACKING off | OK | nil | OK | ! SET @a 1 | > GET @a | 1",
    "> CLIENT TRACKING on; GET @a | OK | nil | ! FLUSHALL | invalidate nil",
];

pub(crate) const OVER_SHARDS: &str = "> CLIENT TRACKING on; MGET {a}@ {c}@ | OK | nil nil
    ! MSET @ 1 {a}@ 1 | invalidate {a}@ | ! RENAME @ {c}@ | invalidate {c}@
    > EVAL return(redis.call('MGET',unpack(ARGV))) 1 @z {a}@ {c}@ | 1 1
    ! DEL {c}@ | invalidate {c}@ | ! DEL {a}@ | invalidate {a}@";
