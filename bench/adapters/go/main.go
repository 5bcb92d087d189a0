// Command fencelock-bench is the adapter for Go's locks on Redis; the line protocol is in
// bench/README.md.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/gocronfencelock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(arguments []string) error {
	if len(arguments) != 2 {
		return errors.New("usage: go-peers CONTENDER URL")
	}
	if arguments[0] == "fencelock-go" {
		client, err := fencelock.Connect(context.Background(), arguments[1])
		if err != nil {
			return err
		}
		defer client.Close()
		return serve(newFencelock(client))
	}
	options, err := redis.ParseURL(arguments[1])
	if err != nil {
		return err
	}
	client := redis.NewClient(options)
	defer client.Close()
	switch arguments[0] {
	case "redsync":
		return serve(newRedsync(client))
	case "redsync-drop-in":
		return serve(newRedsyncDropIn(client))
	case "gocron":
		return serve(newGocron(arguments[0], redsyncLocker{redsync.New(goredis.NewPool(client))}))
	case "gocron-drop-in":
		locker, err := gocronfencelock.NewRedisLocker(client)
		if err != nil {
			return err
		}
		return serve(newGocron(arguments[0], locker))
	case "redislock":
		farEnd, cancel := context.WithTimeout(context.Background(), 24*time.Hour)
		defer cancel()
		return serve(newRedislock(farEnd, client))
	default:
		return fmt.Errorf("no such contender: %s", arguments[0])
	}
}
