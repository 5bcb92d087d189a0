package goredisfencelock

import (
	"cmp"
	"errors"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/redis/go-redis/v9"
)

// errNotResent ends go-redis' retries. It wraps no network error, which go-redis would retry.
var errNotResent = errors.New("fencelock: fenced commands are not sent twice")

// resendGuard keeps go-redis from repeating a script that may have run. go-redis marshals the arguments for each
// attempt, so the guard stands in for one argument, and fails the second time.
type resendGuard struct {
	// script is the argument: the script's hash or source.
	script  string
	cmd     *redis.Cmd
	wasSent bool
	// isSingleServer is true for a client without a cluster, which follows no redirects.
	isSingleServer bool
	// failure is the error for the caller, once an attempt was prevented.
	failure error
}

// MarshalBinary returns the argument, unless an earlier attempt may have run.
func (g *resendGuard) MarshalBinary() ([]byte, error) {
	if last := g.cmd.Err(); g.wasSent && (g.isSingleServer || !isRefusedByCluster(last)) {
		if _, isReply := errors.AsType[redis.Error](last); g.isSingleServer && !isReply {
			last = unknownOutcomeError()
		}
		g.failure = cmp.Or(g.failure, last, unknownOutcomeError())
		return nil, errNotResent
	}
	g.wasSent = true
	// A redirect permits one more attempt, not all later ones.
	g.cmd.SetErr(nil)
	return []byte(g.script), nil
}

// String shows the argument to hooks that log or trace commands.
func (g *resendGuard) String() string { return g.script }

// isRefusedByCluster reports whether a node has responded that it did not run the command. Errors that a new connection's
// handshake can also get don't count, as they say nothing about the attempt before.
func isRefusedByCluster(err error) bool {
	for _, prefix := range []string{"MOVED ", "ASK ", "TRYAGAIN ", "CLUSTERDOWN "} {
		if redis.HasErrorPrefix(err, prefix) {
			return true
		}
	}
	return false
}

func unknownOutcomeError() error {
	return &fencelock.Error{
		Kind: fencelock.ErrUnavailable, Code: engine.Unavailable, Ambiguous: true,
		Message: "go-redis got no result for the fenced commands, which may have run; read the data before you repeat them",
	}
}
