// Command service pays invoices by HTTP. Only one request at a time pays an invoice, over all hosts. When the service
// is stopped, running payments finish.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
)

func pay(client *fencelock.Client) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		name, fence, paid := "invoice-"+r.PathValue("number"), uint64(0), false
		// The wait ends with the request: if the caller hangs up, it leaves the queue.
		err := client.WithLock(r.Context(), name, func(ctx context.Context, lease *fencelock.Lease) error {
			err := ctx.Err() // pay here, with this context and the fence
			fence, paid = lease.Fence(), err == nil
			return err
		})
		// Report success once the payment is committed, even if the lease was lost afterwards.
		if err != nil && !paid {
			http.Error(w, "please try again", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintf(w, "paid with fencing token %d\n", fence)
	}
}

func main() {
	stopped, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := fencelock.Connect(stopped, "")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	http.HandleFunc("POST /invoices/{number}/pay", pay(client))
	server := &http.Server{Addr: "127.0.0.1:" + os.Getenv("PORT")}
	go func() {
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			log.Fatal(err)
		}
	}()

	<-stopped.Done()
	grace, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	// Shut down the lock client and the HTTP server together: waiting requests fail, and holders may finish.
	released := make(chan error, 1)
	go func() { released <- client.Shutdown(grace) }()
	if err := errors.Join(server.Shutdown(grace), <-released); err != nil {
		log.Print(err)
	}
}
