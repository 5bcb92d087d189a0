package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	fencelock "github.com/fencelock/fencelock/bindings/go"
)

func (r request) set() fencelock.Leases {
	set, _ := sets.Load(r.args["set"])
	return set.(fencelock.Leases)
}

func (r request) setSection() error {
	count, err := strconv.Atoi(r.args["n"])
	if err != nil {
		return err
	}
	names := make([]string, count)
	for i := range names {
		names[i] = r.args["name"] + strconv.Itoa(i)
	}
	held, err := r.client().LockAll(r.ctx, names, r.options()...)
	if err != nil {
		return err
	}
	return held.Close()
}

func (r request) setScope() error {
	name := r.args["set"]
	body := func(ctx context.Context, held fencelock.Leases) error {
		sets.Store(name, held)
		for i, lease := range held {
			leases.Store(fmt.Sprintf("%s.%d", name, i), lease)
		}
		context.AfterFunc(ctx, func() {
			var lost *fencelock.Error
			if errors.As(context.Cause(ctx), &lost) && errors.Is(lost, fencelock.ErrLost) {
				writeLine(fmt.Sprintf("! set_lost set=%s lock=%s reason=%s", name, encode(lost.Lock), lost.Loss))
			}
		})
		return work(name, held[0])
	}
	return r.client().WithLocks(r.ctx, strings.Split(r.args["names"], ","), body, r.options()...)
}
