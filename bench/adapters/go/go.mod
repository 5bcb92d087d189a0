module fencelock.dev/bench

go 1.27.0

require (
	github.com/bsm/redislock v0.10.0
	github.com/fencelock/fencelock/bindings/go v0.1.0
	github.com/fencelock/fencelock/bindings/go/gocronfencelock v0.1.0
	github.com/fencelock/fencelock/bindings/go/redsync v0.1.0
	github.com/go-co-op/gocron/v2 v2.23.2
	github.com/go-redsync/redsync/v4 v4.18.1
	github.com/redis/go-redis/v9 v9.24.1
	golang.org/x/sys v0.51.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/fencelock/fencelock/bindings/go/goredisfencelock v0.1.0 // indirect
	github.com/google/uuid v1.6.0 // indirect
	github.com/jonboulle/clockwork v0.5.0 // indirect
	github.com/robfig/cron/v3 v3.0.1 // indirect
	go.uber.org/atomic v1.12.0 // indirect
)

replace github.com/fencelock/fencelock/bindings/go => ../../../bindings/go

replace github.com/fencelock/fencelock/bindings/go/redsync => ../../../bindings/go/redsync

replace github.com/fencelock/fencelock/bindings/go/gocronfencelock => ../../../bindings/go/gocronfencelock

replace github.com/fencelock/fencelock/bindings/go/goredisfencelock => ../../../bindings/go/goredisfencelock
