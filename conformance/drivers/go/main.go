// Command driver drives fencelock's Go API: a goroutine for each request. See ../../README.md.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
)

type request struct {
	number, op string
	args       map[string]string
	// ctx is cancelled when the runner cancels this request.
	ctx context.Context
}

var (
	clients, leases, sets sync.Map
	cancels               sync.Map
	// jobs has a channel for each running job. Sending true fails the job, and false finishes it.
	jobs sync.Map
	// scopes has a function for each lease of a WithLock. It ends the body, and returns the result of WithLock.
	scopes sync.Map
	output sync.Mutex
)

func main() {
	if _, isQuiet := os.LookupEnv("FENCELOCK_DRIVER_QUIET"); isQuiet {
		fencelock.SetLogger(slog.New(slog.DiscardHandler))
	} else {
		all := &slog.HandlerOptions{Level: slog.LevelDebug}
		fencelock.SetLogger(slog.New(slog.NewTextHandler(os.Stderr, all)))
	}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		r := read(lines.Text())
		if r.op == "exit" {
			writeLine(r.number + " ok")
			// Close the clients, as a well-behaved program does before it exits.
			clients.Range(func(_, client any) bool { return client.(*fencelock.Client).Close() == nil })
			return
		}
		go func() {
			writeLine(r.number + " " + r.respond())
			cancels.Delete(r.number)
		}()
	}
}

func read(line string) request {
	words := strings.Fields(line)
	r := request{number: words[0], op: words[1], args: map[string]string{}}
	for _, word := range words[2:] {
		key, value, _ := strings.Cut(word, "=")
		r.args[key], _ = url.PathUnescape(value)
	}
	// Registered before the goroutine starts, so that a cancel on the next line finds it.
	ctx, cancel := context.WithCancel(context.Background())
	r.ctx = ctx
	cancels.Store(r.number, cancel)
	return r
}

func writeLine(line string) {
	output.Lock()
	defer output.Unlock()
	fmt.Println(line)
}

func now() int64 {
	return bootTime().Nanoseconds()
}

func encode(text string) string {
	return strings.ReplaceAll(url.QueryEscape(text), "+", "%20")
}

func (r request) respond() string {
	response, err := r.execute()
	var ours *fencelock.Error
	switch {
	case err == nil:
		return strings.TrimSpace("ok " + response)
	case errors.As(err, &ours):
		details := ""
		if ours.Loss != fencelock.LossNone {
			details = " loss=" + ours.Loss.String()
		}
		if ours.Holder != nil {
			details = fmt.Sprintf(" label=%s fence=%d", encode(ours.Holder.Label), ours.Holder.Fence)
		}
		if ours.Lock != "" {
			details += " lock=" + encode(ours.Lock)
		}
		if r.op == "set_scope" {
			details += fmt.Sprintf(" cause=%d", digit(errors.Is(err, errFailed)))
		}
		return fmt.Sprintf("err %s code=%d message=%s%s retryable=%d ambiguous=%d", kindOf(err),
			ours.Code, encode(ours.Message), details, digit(ours.Retryable), digit(ours.Ambiguous))
	default:
		return "err usage message=" + encode(err.Error())
	}
}

func kindOf(err error) string {
	kinds := map[string]error{
		"acquire_timeout": fencelock.ErrTimeout, "would_deadlock": fencelock.ErrWouldDeadlock,
		"not_held": fencelock.ErrNotHeld, "lost": fencelock.ErrLost,
		"unavailable": fencelock.ErrUnavailable, "denied": fencelock.ErrDenied,
		"cancelled": fencelock.ErrCancelled, "closed": fencelock.ErrClosed,
		"invalid_argument": fencelock.ErrInvalidArgument, "unsupported": fencelock.ErrUnsupported,
		"backend": fencelock.ErrBackend, "internal": fencelock.ErrInternal,
	}
	for name, kind := range kinds {
		if errors.Is(err, kind) {
			return name
		}
	}
	return "unknown"
}

func digit(is bool) int {
	if is {
		return 1
	}
	return 0
}

func (r request) millis(key string, otherwise int) time.Duration {
	if given, err := strconv.Atoi(r.args[key]); err == nil {
		otherwise = given
	}
	return time.Duration(otherwise) * time.Millisecond
}

func (r request) client() *fencelock.Client {
	client, _ := clients.Load(r.args["client"])
	return client.(*fencelock.Client)
}

func (r request) lease() *fencelock.Lease {
	lease, _ := leases.Load(r.args["lease"])
	return lease.(*fencelock.Lease)
}

// ttl returns the option TTL, if the request has one.
func (r request) ttl() []fencelock.LockOption {
	if _, has := r.args["ttl"]; !has {
		return nil
	}
	return []fencelock.LockOption{fencelock.TTL(r.millis("ttl", 0))}
}

func (r request) options() []fencelock.LockOption {
	options := append(r.ttl(), fencelock.Renew(r.args["renew"] != "0"), fencelock.Label(r.args["label"]))
	if _, has := r.args["max_hold"]; has {
		options = append(options, fencelock.MaxHold(r.millis("max_hold", 0)))
	}
	if r.args["confirm_release"] == "0" {
		options = append(options, fencelock.ConfirmRelease(false))
	}
	if _, has := r.args["linger"]; has {
		options = append(options, fencelock.Linger(r.millis("linger", 0)))
	}
	if count, err := strconv.Atoi(r.args["min_replicas"]); err == nil {
		options = append(options, fencelock.MinReplicas(count))
	}
	if count, err := strconv.Atoi(r.args["slots"]); err == nil {
		options = append(options, fencelock.Slots(count))
	}
	if group, has := r.args["group"]; has {
		options = append(options, fencelock.Group(group))
	}
	// Use an option and not a context deadline, after which a call would not wait for the server's reason for the timeout.
	if _, has := r.args["timeout"]; has {
		options = append(options, fencelock.WaitAtMost(r.millis("timeout", 0)))
	}
	if r.args["outlast_outage"] == "1" {
		options = append(options, fencelock.OutlastOutage(true))
	}
	if r.args["shared"] != "" {
		options = append(options, fencelock.Shared(true))
	}
	return options
}

func (r request) acquire() (*fencelock.Lease, error) {
	return r.client().Lock(r.ctx, r.args["name"], r.options()...)
}

// granted returns the response for the result of an acquire.
func (r request) granted(lease *fencelock.Lease, err error) (string, error) {
	if err != nil {
		return "", err
	}
	return r.storeLease(lease, "lease"), nil
}

// enterScope calls WithLock with a body that lasts until the request "leave", and returns once that body runs.
func (r request) enterScope() (string, error) {
	entered := make(chan *fencelock.Lease)
	left := make(chan struct{})
	result := make(chan error, 1)
	body := func(_ context.Context, lease *fencelock.Lease) error {
		entered <- lease
		<-left
		return nil
	}
	go func() { result <- r.client().WithLock(r.ctx, r.args["name"], body, r.options()...) }()
	select {
	case err := <-result:
		return "", err
	case lease := <-entered:
		scopes.Store(r.args["lease"], func() error {
			close(left)
			return <-result
		})
		return r.storeLease(lease, "lease"), nil
	}
}

func (r request) together() (string, error) {
	both, err := r.client().LockAll(r.ctx, []string{r.args["name"], r.args["with"]}, r.options()...)
	if err != nil {
		return "", err
	}
	r.storeLease(both[1], "other")
	return r.storeLease(both[0], "lease"), nil
}

var errFailed = errors.New("failed")

// work is a job or the body of a scope, which runs until a request "finish" has this name.
func work(name string, lease *fencelock.Lease) error {
	end := make(chan bool)
	jobs.Store(name, end)
	writeLine(fmt.Sprintf("! working lease=%s fence=%d", name, lease.Fence()))
	if <-end {
		return errFailed
	}
	return nil
}

func (r request) once() (string, error) {
	job := func(_ context.Context, lease *fencelock.Lease) error {
		return work(r.args["lease"], lease)
	}
	options := r.ttl()
	if _, has := r.args["every"]; has {
		ran, err := r.client().Every(r.ctx, r.args["name"], r.millis("every", 0), job, options...)
		return fmt.Sprintf("ran=%d", digit(ran)), err
	}
	if _, has := r.args["timeout"]; has {
		options = append(options, fencelock.WaitAtMost(r.millis("timeout", 0)))
	}
	ran, err := r.client().Once(r.ctx, r.args["name"], r.args["tick"], job, options...)
	return fmt.Sprintf("ran=%d", digit(ran)), err
}

func leaseFields(lease *fencelock.Lease) string {
	return fmt.Sprintf("at=%d fence=%d remaining=%d replicas=%d slot=%d waited=%d", now(), lease.Fence(),
		lease.Remaining().Nanoseconds(), lease.Replicas(), lease.Slot(), lease.Waited().Nanoseconds())
}

// storeLease stores a lease, and reports its loss unless the request says "unwatched".
func (r request) storeLease(lease *fencelock.Lease, as string) string {
	number := r.args[as]
	leases.Store(number, lease)
	response := leaseFields(lease)
	if r.args["unwatched"] != "" {
		return response
	}
	held := lease.Context()
	context.AfterFunc(held, func() {
		var lost *fencelock.Error
		if errors.As(context.Cause(held), &lost) && errors.Is(lost, fencelock.ErrLost) {
			writeLine(fmt.Sprintf("! lost lease=%s reason=%s at=%d", number, lost.Loss, now()))
		}
	})
	return response
}

func (r request) execute() (string, error) {
	switch r.op {
	case "hello":
		if len(os.Args) > 1 {
			// Without the native library, all requests share one connection.
			return "name=" + os.Args[1] + " can=cancel,discard,exact_cancel,release_twice", nil
		}
		return "name=go can=apart,cancel,discard,exact_cancel,release_twice", nil
	case "connect":
		return "", r.connect()
	case "close":
		return "", r.client().Close()
	case "acquire":
		if r.args["scoped"] != "" {
			return r.enterScope()
		}
		return r.granted(r.acquire())
	case "adopt":
		return r.granted(r.client().Adopt(r.ctx, r.args["text"], r.options()...))
	case "campaign":
		return r.granted(r.client().Election(r.args["name"], r.options()...).Campaign(r.ctx))
	case "watch":
		r.watch()
		return "", nil
	case "changed":
		return r.changed()
	case "fenced":
		return r.fenced()
	case "open_file", "read_file", "replace_file":
		return r.onFile()
	case "set_section":
		return "", r.setSection()
	case "set_scope":
		return "", r.setScope()
	case "check_set":
		return "", r.set().Err()
	case "release_set":
		return "", r.set().Unlock(r.ctx)
	case "together":
		return r.together()
	case "once":
		return r.once()
	case "finish":
		end, _ := jobs.Load(r.args["lease"])
		end.(chan bool) <- r.args["failed"] != ""
		return "", nil
	case "try":
		lease, ok, err := r.client().TryLock(r.ctx, r.args["name"], r.options()...)
		if !ok {
			return "busy=1", err
		}
		return r.storeLease(lease, "lease"), nil
	case "cancel":
		if cancel, has := cancels.Load(r.args["request"]); has {
			cancel.(context.CancelFunc)()
		}
		return "", nil
	case "inspect":
		return r.inspect()
	case "list":
		return r.list()
	case "force_release":
		wasHeld, err := r.client().ForceRelease(r.ctx, r.args["name"])
		return fmt.Sprintf("was_held=%d", digit(wasHeld)), err
	case "sections":
		return r.sections()
	case "measure":
		fencelock.SubscribeMeasurements(collectSeries)
		return "", nil
	case "measurements":
		return r.measurements()
	default:
		return r.onLease()
	}
}

// onLease executes the operations on a lease.
func (r request) onLease() (string, error) {
	switch r.op {
	case "held":
		response := leaseFields(r.lease())
		return fmt.Sprintf("%s held=%d", response, digit(r.lease().Held())), nil
	case "check":
		return "", r.lease().Err()
	case "renew":
		return "", r.lease().Renew(r.ctx)
	case "release":
		at := now()
		return fmt.Sprintf("at=%d", at), r.lease().Unlock(r.ctx)
	case "leave":
		leave := r.lease().Close
		if endScope, isScoped := scopes.LoadAndDelete(r.args["lease"]); isScoped {
			leave = endScope.(func() error)
		}
		at := now()
		return fmt.Sprintf("at=%d", at), leave()
	case "detach":
		at := now()
		text, err := r.lease().Detach(r.ctx, r.millis("keep", 0))
		return fmt.Sprintf("at=%d text=%s", at, encode(text)), err
	case "drop":
		at := now()
		leases.Delete(r.args["lease"])
		runtime.GC()
		return fmt.Sprintf("at=%d", at), nil
	default:
		return "", errors.New("no such operation: " + r.op)
	}
}

func (r request) connect() error {
	options := []fencelock.ClientOption{
		fencelock.ResponseTimeout(r.millis("response_timeout", 5000)),
	}
	if prefix, has := r.args["prefix"]; has {
		options = append(options, fencelock.Prefix(prefix))
	}
	if r.args["lazy"] != "" {
		options = append(options, fencelock.Lazy())
	}
	if path, has := r.args["credentials"]; has {
		options = append(options, fencelock.Credentials(func(context.Context) (string, string, error) {
			content, err := os.ReadFile(path)
			user, rest, _ := strings.Cut(string(content), "\n")
			password, _, _ := strings.Cut(rest, "\n")
			return user, password, err
		}))
	}
	client, err := fencelock.Connect(r.ctx, r.args["url"], options...)
	clients.Store(r.args["client"], client)
	return err
}

func (r request) inspect() (string, error) {
	inspection, err := r.client().Inspect(r.ctx, r.args["name"])
	response := fmt.Sprintf("holders=%d waiters=%d", len(inspection.Holders), inspection.Waiters)
	for _, first := range inspection.Holders[:min(1, len(inspection.Holders))] {
		response += fmt.Sprintf(" foreign=%d label=%s slot=%d", digit(first.Foreign), encode(first.Label), first.Slot)
		if first.Fence != 0 {
			response += fmt.Sprintf(" fence=%d", first.Fence)
		}
	}
	return response, err
}

func (r request) list() (string, error) {
	limit, _ := strconv.Atoi(r.args["limit"])
	locks, err := r.client().List(r.ctx, r.args["pattern"], limit)
	text := ""
	for _, lock := range locks {
		text += fmt.Sprintf("%s,%d,%s;", lock.Name, lock.Waiters, lock.Holders[0].Label)
	}
	return "locks=" + encode(text), err
}

func (r request) sections() (string, error) {
	count, err := strconv.Atoi(r.args["n"])
	spans := make([]string, 0, count)
	for ; err == nil && count > 0; count-- {
		var lease *fencelock.Lease
		if lease, err = r.acquire(); err == nil {
			spans = append(spans, fmt.Sprintf("%d:%d:%d", lease.Fence(), now(), now()))
			err = lease.Unlock(r.ctx)
		}
	}
	return "spans=" + strings.Join(spans, ","), err
}
