//! Knows which words of a program's command are keys, and which commands a script can't run.

/// Commands whose words are all keys.
const ALL_WORDS: &str = "DEL UNLINK EXISTS TOUCH MGET SINTER SUNION SDIFF SINTERSTORE SUNIONSTORE \
    SDIFFSTORE PFCOUNT PFMERGE";
/// Commands that begin with two keys.
const TWO_KEYS: &str = "RENAME RENAMENX COPY LMOVE RPOPLPUSH SMOVE ZRANGESTORE GEOSEARCHSTORE LCS";
/// Commands that begin with a number of keys.
const COUNTED: &str = "ZUNION ZINTER ZDIFF ZINTERCARD SINTERCARD LMPOP ZMPOP";
/// Commands that begin with a destination and a number of keys.
const STORES_COUNTED: &str = "ZUNIONSTORE ZINTERSTORE ZDIFFSTORE";
/// Commands whose key follows a subcommand.
const SUBCOMMANDS: &str = "OBJECT MEMORY XGROUP XINFO";
/// Commands that may have a destination behind `STORE`.
const MAY_STORE: &str = "SORT GEORADIUS GEORADIUSBYMEMBER";
const NO_KEYS: &str = "PUBLISH PING ECHO KEYS SCAN INFO";
/// Commands that block, depend on the connection, run other scripts, or would delete the lock.
const REFUSED: &str = "BLPOP BRPOP BLMOVE BRPOPLPUSH BLMPOP BZPOPMIN BZPOPMAX BZMPOP WAIT WAITAOF \
    MULTI EXEC DISCARD WATCH UNWATCH SELECT SWAPDB SUBSCRIBE PSUBSCRIBE SSUBSCRIBE MONITOR AUTH \
    HELLO EVAL EVALSHA EVAL_RO EVALSHA_RO FCALL FCALL_RO SCRIPT FUNCTION FLUSHDB FLUSHALL";

fn is_among(names: &str, word: &[u8]) -> bool {
    names.split(' ').any(|name| name.as_bytes().eq_ignore_ascii_case(word))
}

/// Whether a fenced script can't run the command with this name.
pub(crate) fn is_refused(name: &[u8]) -> bool {
    is_among(REFUSED, name)
}

/// Returns the keys among a command's arguments. An unknown command has its first one as key, as
/// nearly all do. A malformed command may get too few: the server then rejects it.
pub(crate) fn keys_of<'a>(name: &[u8], args: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let is = |names| is_among(names, name);
    let from = |start: usize| args.iter().copied().skip(start);
    let count = |at: usize| {
        let text = args.get(at).and_then(|count| std::str::from_utf8(count).ok());
        text.and_then(|count| count.parse().ok()).unwrap_or(0)
    };
    match () {
        // The most frequent commands need no search through the lists.
        () if is("SET GET HSET HGET") => from(0).take(1).collect(),
        () if is(ALL_WORDS) => args.to_vec(),
        () if is(TWO_KEYS) => from(0).take(2).collect(),
        () if is("MSET MSETNX") => from(0).step_by(2).collect(),
        () if is("MSETEX") => from(1).step_by(2).take(count(0)).collect(),
        () if is("JSON.MSET") => from(0).step_by(3).collect(),
        () if is("JSON.MGET") => from(0).take(args.len().saturating_sub(1)).collect(),
        () if is("BITOP") => from(1).collect(),
        () if is(COUNTED) => from(1).take(count(0)).collect(),
        () if is(STORES_COUNTED) => from(0).take(1).chain(from(2).take(count(1))).collect(),
        () if is(SUBCOMMANDS) => from(1).take(1).collect(),
        () if is("XREAD XREADGROUP") => {
            // The names of the group and the consumer may be any word.
            let options = from(if is("XREADGROUP") { 3 } else { 0 });
            let rest: Vec<_> =
                options.skip_while(|word| !is_among("STREAMS", word)).skip(1).collect();
            rest[..rest.len() / 2].to_vec()
        }
        () if is(MAY_STORE) => {
            let stores =
                args.windows(2).skip(1).filter(|pair| is_among("STORE STOREDIST", pair[0]));
            from(0).take(1).chain(stores.map(|pair| pair[1])).collect()
        }
        () if is(NO_KEYS) => Vec::new(),
        () => from(0).take(1).collect(),
    }
}
