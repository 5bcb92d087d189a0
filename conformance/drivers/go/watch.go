package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"

	fencelock "github.com/fencelock/fencelock/bindings/go"
)

// leaderWatch pulls the items of one loop over Election.Watch.
type leaderWatch struct {
	next   func() (*fencelock.Holder, error, bool)
	cancel context.CancelFunc
}

var watches sync.Map

func (r request) watch() {
	ctx, cancel := context.WithCancel(context.Background())
	next, _ := iter.Pull2(r.client().Election(r.args["name"]).Watch(ctx))
	watches.Store(r.args["watch"], leaderWatch{next, cancel})
}

func (r request) changed() (string, error) {
	stored, _ := watches.Load(r.args["watch"])
	watch := stored.(leaderWatch)
	defer context.AfterFunc(r.ctx, watch.cancel)()
	leader, err, ok := watch.next()
	if !ok {
		return "", errors.New("the watch has ended")
	}
	if leader == nil {
		return "leads=0", err
	}
	return fmt.Sprintf("leads=1 label=%s fence=%d", encode(leader.Label), leader.Fence), nil
}
