package fencelock

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

// The test is not parallel, as the logger belongs to the whole process.
func TestAConnectionStringInAnotherPlaceShowsNoPassword(t *testing.T) {
	ctx, lines := t.Context(), make(chan string, 1000)
	SetLogger(slog.New(slog.NewTextHandler(writer(func(line []byte) (int, error) {
		lines <- string(line)
		return len(line), nil
	}), nil)))
	defer SetLogger(slog.Default())
	for _, text := range []string{"redis://user:secret@host", "host=db password=secret", "Server=db;Pwd=secret"} {
		client, err := Connect(ctx, "memory:")
		testredis.Must(t, err)
		defer client.Close()
		lease, err := client.Lock(ctx, text, Label(text), TTL(time.Hour))
		testredis.Must(t, err)
		_, timeout := client.Lock(ctx, text, WaitAtMost(10*time.Millisecond))
		_, negative := lease.Detach(ctx, -1)
		_, damaged := client.Adopt(ctx, text)
		_, err = client.ForceRelease(ctx, text)
		testredis.Must(t, err)
		shown := []any{lease, timeout, negative, damaged, lease.Renew(ctx)}
		for _, option := range []ClientOption{TLSMinVersion(text), TLSServerName(text), TLSCA(text)} {
			_, err := Connect(ctx, "rediss://127.0.0.1:1", Lazy(), option)
			shown = append(shown, fmt.Sprint(err))
		}
		for line := ""; !strings.Contains(line, "lease lost"); shown = append(shown, line) {
			line = <-lines
		}
		for _, one := range shown {
			if one == nil || strings.Contains(fmt.Sprintf("%+v", one), "secret") {
				t.Errorf("%+v", one)
			}
		}
	}
}
