package engine

import (
	"context"
	"errors"
	"unicode/utf8"
)

// Login calls the credentials function of one client.
type Login struct {
	function func(context.Context) (user, password string, err error)
	ctx      context.Context
	cancel   context.CancelFunc
}

// NewLogin returns a Login whose calls get a context that ends with [Login.Cancel].
func NewLogin(function func(context.Context) (user, password string, err error)) *Login {
	ctx, cancel := context.WithCancel(context.Background())
	return &Login{function: function, ctx: ctx, cancel: cancel}
}

// Call returns the function's result, or the reason of its failure. It may block, and never panics.
func (l *Login) Call() (user, password string, failure error) {
	defer func() {
		// The value of the panic is left out, as it may contain the password.
		if recover() != nil {
			user, password, failure = "", "", errors.New("it panicked")
		}
	}()
	user, password, err := l.function(l.ctx)
	if err != nil {
		// The program's Error method may panic too, so it is called here.
		return "", "", errors.New(err.Error())
	}
	if !utf8.ValidString(user) || !utf8.ValidString(password) {
		return "", "", errors.New("its result is not UTF-8")
	}
	return user, password, nil
}

// Cancel cancels the context of all calls. It does nothing if l is nil.
func (l *Login) Cancel() {
	if l != nil {
		l.cancel()
	}
}
