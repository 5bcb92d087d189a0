// Runs the example as a service does. test_postgres.py sends the requests, and reads the responses.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/jackc/pgx/v5/pgconn"
	_ "github.com/jackc/pgx/v5/stdlib"
)

func request(ctx context.Context, locks *fencelock.Client, db *sql.DB) error {
	// EXAMPLE
}

func outcome(err error) string {
	var refusal *pgconn.PgError
	switch {
	case err == nil:
		return "ok"
	case errors.As(err, &refusal):
		return refusal.Code
	default:
		return err.Error()
	}
}

func main() {
	ctx, url := context.Background(), os.Getenv("DATABASE_URL")
	db, err := sql.Open("pgx", url)
	if err != nil {
		log.Fatal(err)
	}
	db.SetMaxIdleConns(0)
	locks, err := fencelock.Connect(ctx, url)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		go func() { fmt.Println("response:", outcome(request(ctx, locks, db))) }()
	}
}
