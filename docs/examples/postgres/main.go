package main

import (
	"context"
	"database/sql"
	"log"
	"os"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	_ "github.com/jackc/pgx/v5/stdlib"
)

func main() {
	ctx, url := context.Background(), os.Getenv("DATABASE_URL")
	db, err := sql.Open("pgx", url)
	if err != nil {
		log.Fatal(err)
	}
	locks, err := fencelock.Connect(ctx, url)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()
	// EXAMPLE
	if err != nil {
		log.Fatal(err)
	}
}
