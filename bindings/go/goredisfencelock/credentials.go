package goredisfencelock

import (
	"context"
	"reflect"
	"sync/atomic"

	"github.com/redis/go-redis/v9/auth"
)

// provider is the credentials provider of a go-redis client. The zero value stands for none.
type provider struct {
	// original is the program's function or streaming provider, which identifies the provider.
	original    reflect.Value
	credentials func(context.Context) (user, password string, err error)
}

// readProvider returns the provider that go-redis would use with these options.
func readProvider(options any) provider {
	var original reflect.Value
	for _, name := range []string{"StreamingCredentialsProvider", "CredentialsProviderContext", "CredentialsProvider"} {
		if original = field(options, name); isSet(original) {
			break
		}
	}
	if !isSet(original) {
		return provider{}
	}
	var call func(context.Context) (string, string, error)
	switch function := original.Interface().(type) {
	case auth.StreamingCredentialsProvider:
		call = (&subscriber{source: function}).login
	case func(context.Context) (string, string, error):
		call = function
	case func() (string, string):
		call = func(context.Context) (string, string, error) {
			user, password := function()
			return user, password, nil
		}
	}
	sendsEmptyPassword := isSet(field(options, "AuthEmptyPassword"))
	credentials := func(ctx context.Context) (string, string, error) {
		user, password, err := call(ctx)
		if password == "" && !sendsEmptyPassword {
			// Without a password, go-redis stays the default user.
			user = ""
		}
		return user, password, err
	}
	return provider{original: reflect.ValueOf(original.Interface()), credentials: credentials}
}

// isSame reports whether both providers are the same object or closure. Their Values hold the closure's address, while
// Pointer returns that of its code, which closures with different secrets share.
func (p provider) isSame(other provider) bool { return p.original == other.original }

// subscriber gets the logins of one client from a streaming provider.
type subscriber struct {
	source auth.StreamingCredentialsProvider
	// endLatest ends the latest subscription.
	endLatest atomic.Pointer[context.CancelFunc]
	// pushed is the login that the provider has sent since the last call, if any.
	pushed atomic.Pointer[auth.Credentials]
}

// login returns a pushed login once, as a subscription may be slow. If fencelock asks again, the server may have refused it.
func (s *subscriber) login(ctx context.Context) (user, password string, err error) {
	if pushed := s.pushed.Swap(nil); pushed != nil {
		user, password = (*pushed).BasicAuth()
		return user, password, nil
	}
	return s.subscribe(ctx)
}

// subscribe returns the current login by a new subscription, as go-redis does for each connection. The subscription
// lasts until the next one, or until ctx ends with the client: a provider that loses its last listener may stop renewing
// tokens, also for go-redis.
func (s *subscriber) subscribe(ctx context.Context) (user, password string, err error) {
	login, unsubscribe, err := s.source.Subscribe(&listener{pushed: &s.pushed})
	if err != nil {
		return "", "", err
	}
	// A login that was pushed meanwhile may be older than this one.
	s.pushed.Store(nil)
	subscription, end := context.WithCancel(ctx)
	if unsubscribe != nil {
		// The error is dropped, as no call waits for it.
		context.AfterFunc(subscription, func() { _ = unsubscribe() })
	}
	if endPrevious := s.endLatest.Swap(&end); endPrevious != nil {
		(*endPrevious)()
	}
	user, password = login.BasicAuth()
	return user, password, nil
}

// listener keeps the latest login for the next connection, which fencelock opens when the server ends the old login.
type listener struct {
	pushed *atomic.Pointer[auth.Credentials]
}

func (l *listener) OnNext(login auth.Credentials) { l.pushed.Store(&login) }

func (l *listener) OnError(error) { l.pushed.Store(nil) }
