package goredisfencelock

import (
	"context"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/redis/go-redis/v9"
)

// FencedClient runs commands by a go-redis client, and only under one fencing token. [fencelock.Fenced] has the rules. It
// is safe for concurrent use.
type FencedClient struct {
	rdb    redis.UniversalClient
	fenced *fencelock.Fenced
}

// Fenced returns a client whose commands run only while this lease holds. rdb is a client for one server, for Sentinels or
// for a cluster. The data must be on the lock's server, and in a cluster in its slot, unless you add a mark.
//
//	data := goredisfencelock.Fenced(rdb, lease)
//	replies, err := data.Run(ctx, fencelock.Command{"INCRBY", "{invoice-17}:total", 5})
func Fenced(rdb redis.UniversalClient, lease *fencelock.Lease) *FencedClient {
	return &FencedClient{rdb: rdb, fenced: lease.Fenced()}
}

// FencedAll is [Fenced] for several locks: the commands run only while all of them are held.
// [fencelock.Leases.Fenced] has the limits.
func FencedAll(rdb redis.UniversalClient, leases fencelock.Leases) *FencedClient {
	return &FencedClient{rdb: rdb, fenced: leases.Fenced()}
}

// FencedWithFence is [Fenced] for a process that was only told the lock's name, with its prefix, and the fencing token.
func FencedWithFence(rdb redis.UniversalClient, name string, fence uint64) *FencedClient {
	return &FencedClient{rdb: rdb, fenced: fencelock.FencedWithFence(name, fence)}
}

// WithMark returns a copy that compares the token with this key, as [fencelock.Fenced.WithMark] does.
func (c *FencedClient) WithMark(key string) *FencedClient {
	return &FencedClient{rdb: c.rdb, fenced: c.fenced.WithMark(key)}
}

// Run runs all commands in one script and returns their replies, or runs none. A reply is a string, an int64, nil or an
// []any of these.
//
// Run fails with ErrLost if the token is refused, and with ErrBackend if a command has failed while the others have run.
// [fencelock.Fenced.ScriptCall] lists what is checked first. A Ring is refused with ErrInvalidArgument.
//
// Errors of go-redis are returned unchanged, such as READONLY from a server that refuses writes. After a broken connection,
// a timeout or the end of ctx, the commands may have run. Run never lets go-redis repeat them, whatever its MaxRetries is.
// If go-redis wants to repeat them on one server, Run fails with an ambiguous ErrUnavailable.
func (c *FencedClient) Run(ctx context.Context, commands ...fencelock.Command) ([]any, error) {
	switch c.rdb.(type) {
	case nil:
		return nil, dropin.Invalid("the go-redis client is nil; pass a client")
	case *redis.Ring:
		return nil, dropin.Invalid("a Ring would run all commands on the shard of the first key; " +
			"pass a client of one server, or of a cluster")
	}
	call, err := c.fenced.ScriptCall(commands...)
	if err != nil {
		return nil, err
	}
	reply, err := c.send(ctx, "evalsha", call.SHA1, &call)
	if err != nil && redis.HasErrorPrefix(err, "NOSCRIPT") {
		reply, err = c.send(ctx, "eval", call.Source, &call)
	}
	if err != nil {
		return nil, err
	}
	return c.fenced.CheckReply(reply)
}

// send sends the script, and returns its reply.
func (c *FencedClient) send(ctx context.Context, name, script string, call *fencelock.ScriptCall) ([]any, error) {
	guard := &resendGuard{script: script}
	args := append(make([]any, 0, 3+len(call.Keys)+len(call.Args)), name, guard, len(call.Keys))
	for _, key := range call.Keys {
		args = append(args, key)
	}
	for _, arg := range call.Args {
		args = append(args, arg)
	}
	guard.cmd = redis.NewCmd(ctx, args...)
	guard.cmd.SetFirstKeyPos(3)
	var err error
	if _, guard.isSingleServer = c.rdb.(*redis.Client); guard.isSingleServer {
		// Only in a pipeline does this client show the guard an error that it wants to retry, such as READONLY.
		_, err = c.rdb.Pipelined(ctx, func(pipe redis.Pipeliner) error { return pipe.Process(ctx, guard.cmd) })
	} else {
		err = c.rdb.Process(ctx, guard.cmd)
	}
	if guard.failure != nil {
		return nil, guard.failure
	}
	if err != nil {
		return nil, err
	}
	return guard.cmd.Slice()
}
