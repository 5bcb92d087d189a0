module example.com/shop

go 1.27.0

require (
	github.com/fencelock/fencelock/bindings/go v0.1.0
	github.com/redis/go-redis/v9 v9.24.1
)
