module github.com/fencelock/fencelock/bindings/go/redsync

go 1.27.0

require (
	github.com/alicebob/miniredis/v2 v2.41.0
	github.com/fencelock/fencelock/bindings/go v0.1.0
	github.com/fencelock/fencelock/bindings/go/goredisfencelock v0.1.0
	github.com/go-redsync/redsync/v4 v4.18.1
	github.com/redis/go-redis/v9 v9.24.1
	go.uber.org/goleak v1.3.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/yuin/gopher-lua v1.1.2 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
)

replace github.com/fencelock/fencelock/bindings/go => ../

replace github.com/fencelock/fencelock/bindings/go/goredisfencelock => ../goredisfencelock
