// redsync's tests are part of its package, and reach into its Mutex. This file gives them a Mutex with these fields,
// whose methods call the public ones of the drop-in.
package redsync

import (
	"context"
	"os"
	"time"

	ours "github.com/fencelock/fencelock/bindings/go/redsync"
	"github.com/fencelock/fencelock/bindings/go/redsync/redis/goredis/v9"
	"github.com/go-redsync/redsync/v4/redis"
	goredislib "github.com/redis/go-redis/v9"
)

type (
	ErrTaken     = ours.ErrTaken
	ErrNodeTaken = ours.ErrNodeTaken
	RedisError   = ours.RedisError
)

var (
	ErrFailed  = ours.ErrFailed
	WithExpiry = ours.WithExpiry
	WithValue  = ours.WithValue
	// The tests refer to redsync's default generator, which is private and has no option.
	genValue func() (string, error)
)

type testCase struct {
	poolCount int
	pools     []redis.Pool
}

// makeCases returns one pool, so the quorum is 1. That would make the quorum test meaningless, so it gets count pools,
// each with its own database.
func makeCases(count int) map[string]*testCase {
	pools := make([]redis.Pool, 1)
	if os.Getenv("TEST") == "TestMutexQuorum" {
		pools = make([]redis.Pool, count)
	}
	for db := range pools {
		pools[db] = goredis.NewPool(goredislib.NewClient(&goredislib.Options{Addr: "127.0.0.1:" + os.Getenv("REDIS_PORT"), DB: db}))
	}
	return map[string]*testCase{"goredis_v9": {count, pools}}
}

type Redsync struct{ pools []redis.Pool }

func New(pools ...redis.Pool) *Redsync { return &Redsync{pools} }

func (r *Redsync) NewMutex(name string, options ...ours.Option) *Mutex {
	return &Mutex{name: name, quorum: len(r.pools)/2 + 1, made: ours.New(r.pools...).NewMutex(name, options...)}
}

type Mutex struct {
	name, value                string
	expiry                     time.Duration
	tries, quorum              int
	delayFunc                  ours.DelayFunc
	genValueFunc               func() (string, error)
	driftFactor, timeoutFactor float64
	setNXOnExtend              bool
	pools                      []redis.Pool
	made                       *ours.Mutex
}

// real builds the drop-in's mutex from the fields on the first call.
func (m *Mutex) real() *ours.Mutex {
	if m.made == nil {
		options := []ours.Option{
			ours.WithExpiry(m.expiry), ours.WithTries(m.tries), ours.WithRetryDelayFunc(m.delayFunc),
			ours.WithDriftFactor(m.driftFactor), ours.WithTimeoutFactor(m.timeoutFactor),
		}
		if m.setNXOnExtend {
			options = append(options, ours.WithSetNXOnExtend())
		}
		m.made = ours.New(m.pools...).NewMutex(m.name, options...)
	}
	return m.made
}

// noted copies the value to the field that the tests read.
func (m *Mutex) noted(err error) error {
	m.value = m.Value()
	return err
}

func (m *Mutex) Lock() error    { return m.noted(m.real().Lock()) }
func (m *Mutex) TryLock() error { return m.noted(m.real().TryLock()) }
func (m *Mutex) TryLockContext(ctx context.Context) error {
	return m.noted(m.real().TryLockContext(ctx))
}
func (m *Mutex) Unlock() (bool, error) { return m.real().Unlock() }
func (m *Mutex) Extend() (bool, error) { return m.real().Extend() }
func (m *Mutex) Valid() (bool, error)  { return m.real().Valid() }
func (m *Mutex) Value() string         { return m.real().Value() }
