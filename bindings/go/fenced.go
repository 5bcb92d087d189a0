package fencelock

import (
	"fmt"
	"runtime"
	"strconv"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// Fenced makes Redis run commands only under one fencing token, so that a late holder changes nothing. For go-redis, use
// the module goredisfencelock. For another client, send [Fenced.ScriptCall], and pass the reply to [Fenced.CheckReply].
//
// By default the commands run if the lease holds right then, so the data must be on the lock's server, and in a cluster
// in its slot. [Fenced.WithMark] works for other data. A Fenced is safe for concurrent use.
type Fenced struct {
	fencer engine.Fencer
	// owner is the Lease or the set of leases that the fencer belongs to, and keeps it from being garbage-collected. It
	// is nil after FencedWithFence.
	owner any
	// name is the lock's name; for a set, that of the first lock.
	name string
	mark *string
}

// Command is a Redis command as a list of words, such as Command{"SET", "total", 5}. A word is a string, a []byte, an
// integer or a float.
type Command = []any

// ScriptCall is one call of the fenced script. Send it by EVALSHA, and only after a NOSCRIPT error by EVAL. Never repeat a
// call whose reply was lost, as its commands may have run.
type ScriptCall struct {
	// SHA1 is the script's hash for EVALSHA, and Source its text for EVAL.
	SHA1, Source string
	// Keys and Args are the script's KEYS and ARGV. They may contain any bytes.
	Keys, Args []string
}

// Fenced returns a [Fenced] for this lease.
func (l *Lease) Fenced() *Fenced { return &Fenced{fencer: l.engine, owner: l, name: l.name} }

// Fenced returns a [Fenced] whose commands run only while every lease is still held, apart from those already unlocked.
// The set may have at most 500 locks, all of one client and on the Redis server that has the data. In a cluster, they
// must share a hash slot. For any other set, and with a mark key, the calls fail with [ErrUnsupported].
func (ls Leases) Fenced() *Fenced {
	set := ls.watchedSet()
	return &Fenced{fencer: set.handle, owner: set, name: set.name}
}

// FencedWithFence returns a [Fenced] for a process that was only told the lock's name and the fencing token. The name
// includes the client's [Prefix].
func FencedWithFence(name string, fence uint64) *Fenced {
	return &Fenced{fencer: engines()[0].Fencer(name, fence), name: name}
}

// WithMark returns a copy whose commands run if no greater token has used this key. The data may then be in any Redis, and
// the lock on any backend. The key keeps the greatest token, and never expires.
//
// Reads must be fenced too: they raise the mark, so that no older holder writes behind them. Give each slot of a
// semaphore its own mark.
func (f *Fenced) WithMark(key string) *Fenced {
	marked := *f
	marked.mark = &key
	return &marked
}

// ScriptCall builds the call that runs all of these commands, or none. It sends nothing.
//
// It fails as [Lease.Err] does. Without a mark, it fails with [ErrUnsupported] if the lock has [Linger] or is not on Redis.
// It fails with [ErrInvalidArgument] for a command that is empty, has more than 7,000 words, or can't run in a script.
func (f *Fenced) ScriptCall(commands ...Command) (ScriptCall, error) {
	defer runtime.KeepAlive(f.owner)
	encoded := make([][]string, len(commands))
	for i, command := range commands {
		encoded[i] = make([]string, len(command))
		for j, word := range command {
			var err error
			if encoded[i][j], err = encodeWord(word); err != nil {
				message := fmt.Sprintf("lock %q: word %d of command %d %v", f.name, j+1, i+1, err)
				return ScriptCall{}, &Error{Kind: ErrInvalidArgument, Code: engine.InvalidArgument, Message: message, Lock: f.name}
			}
		}
	}
	call, err := f.fencer.ScriptCall(f.mark, encoded)
	return ScriptCall(call), publicError(err)
}

// encodeWord returns the bytes that Redis gets for a word. It refuses named numbers such as time.Duration, whose unit
// Redis would misread.
func encodeWord(word any) (string, error) {
	switch word := word.(type) {
	case string:
		return word, nil
	case []byte:
		return string(word), nil
	case int, int8, int16, int32, int64, uint, uint8, uint16, uint32, uint64:
		return fmt.Sprint(word), nil
	case float32:
		return strconv.FormatFloat(float64(word), 'f', -1, 32), nil
	case float64:
		return strconv.FormatFloat(word, 'f', -1, 64), nil
	}
	return "", fmt.Errorf("is a %T; give a string, a []byte or a plain number", word)
}

// CheckReply interprets the script's reply, and returns the reply of each command. The first element must be an int64, and
// texts must be strings or byte slices.
//
// It fails with [ErrLost] if Redis has refused the token, and no command has run. The client then asks the server whether
// the lease has ended. It fails with [ErrBackend] if a command has failed. The others have run, and [Error.Replies] has
// all replies.
func (f *Fenced) CheckReply(reply []any) ([]any, error) {
	defer runtime.KeepAlive(f.owner)
	status, isScriptReply := int64(0), false
	if len(reply) > 0 {
		status, isScriptReply = reply[0].(int64)
	}
	if !isScriptReply || status <= -int64(len(reply)) {
		message := fmt.Sprintf("lock %q: the reply is not that of the fenced script; pass the whole array", f.name)
		return nil, &Error{Kind: ErrBackend, Code: engine.Backend, Message: message, Lock: f.name, Ambiguous: true}
	}
	if status > 0 {
		return reply[1:], nil
	}
	failure := ""
	// A negative status is the number of the command that failed, and its reply is the error. If the script has refused
	// to run for several leases, the text after the status is the key of the lost lock.
	if at := max(1, -status); at < int64(len(reply)) {
		failure = fmt.Sprintf("%s", reply[at])
	}
	err := publicError(f.fencer.CheckStatus(status, failure))
	if lockErr, isLockErr := err.(*Error); isLockErr && status < 0 {
		lockErr.Replies = reply[1:]
	}
	return nil, err
}
