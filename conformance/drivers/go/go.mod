module fencelock.test/driver

go 1.24.0

require (
	github.com/fencelock/fencelock/bindings/go v0.1.0
	github.com/fencelock/fencelock/bindings/go/goredisfencelock v0.1.0
	github.com/redis/go-redis/v9 v9.18.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/dgryski/go-rendezvous v0.0.0-20200823014737-9f7001d12a5f // indirect
	go.uber.org/atomic v1.11.0 // indirect
)

replace github.com/fencelock/fencelock/bindings/go => ../../../bindings/go

replace github.com/fencelock/fencelock/bindings/go/goredisfencelock => ../../../bindings/go/goredisfencelock
