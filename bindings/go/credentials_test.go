package fencelock

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func TestAFailureOfTheCredentialsFunctionIsReportedWithoutSecrets(t *testing.T) {
	url := testredis.Start(t).URL()
	for want, function := range map[string]func(context.Context) (string, string, error){
		"no vault":  func(context.Context) (string, string, error) { return "", "canary", errors.New("no vault \xff") },
		"panicked":  func(context.Context) (string, string, error) { panic("canary") },
		"not UTF-8": func(context.Context) (string, string, error) { return "", "canary\xff", nil },
	} {
		_, err := Connect(t.Context(), url, Credentials(function))
		expect(t, err, ErrUnavailable)
		if !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "canary") {
			t.Errorf("%q lacks %q, or has the password", err, want)
		}
	}
}

func TestTheContextOfTheCredentialsFunctionEndsWithItsClient(t *testing.T) {
	url := testredis.Start(t, "requirepass secret").URL()
	contexts := make(chan context.Context, 100)
	option := Credentials(func(ctx context.Context) (string, string, error) {
		contexts <- ctx
		return "", "secret", nil
	})
	// The second client shows that an option can be reused.
	for range 2 {
		client, err := Connect(t.Context(), url, option)
		testredis.Must(t, err)
		ctx := <-contexts
		for len(contexts) > 0 {
			ctx = <-contexts
		}
		testredis.Must(t, ctx.Err())
		testredis.Must(t, client.Close())
		expect(t, ctx.Err(), context.Canceled)
	}
}

func TestAConnectThatIsCancelledEndsItsCredentialsFunction(t *testing.T) {
	waiting, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan struct{}, 100)
	_, err := Connect(waiting, testredis.Start(t).URL(), Credentials(func(ctx context.Context) (string, string, error) {
		cancel()
		<-ctx.Done()
		ended <- struct{}{}
		return "", "", ctx.Err()
	}))
	expect(t, err, ErrCancelled)
	testredis.Eventually(t, "the function returns", func() bool { return len(ended) > 0 })
}
