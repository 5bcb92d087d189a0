module github.com/fencelock/fencelock/bindings/go/redsync

go 1.24.0

require (
	github.com/alicebob/miniredis/v2 v2.41.0
	github.com/fencelock/fencelock/bindings/go v0.1.0
	github.com/fencelock/fencelock/bindings/go/goredisfencelock v0.1.0
	github.com/go-redsync/redsync/v4 v4.15.0
	github.com/redis/go-redis/v9 v9.18.0
	go.uber.org/goleak v1.3.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/dgryski/go-rendezvous v0.0.0-20200823014737-9f7001d12a5f // indirect
	github.com/hashicorp/errwrap v1.1.0 // indirect
	github.com/hashicorp/go-multierror v1.1.1 // indirect
	github.com/yuin/gopher-lua v1.1.1 // indirect
	go.uber.org/atomic v1.11.0 // indirect
)

replace github.com/fencelock/fencelock/bindings/go => ../

replace github.com/fencelock/fencelock/bindings/go/goredisfencelock => ../goredisfencelock
