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
	lease, err := locks.Lock(ctx, "invoice-17")
	if err != nil {
		return err
	}
	defer lease.Unlock(ctx)
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if _, err := tx.Exec("UPDATE invoice SET total = total + 5 WHERE id = 17"); err != nil {
		return err
	}
	if _, err := tx.Exec("SELECT fencelock.check($1, $2)", lease.Name(), lease.Fence()); err != nil {
		return err
	}
	return tx.Commit()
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
