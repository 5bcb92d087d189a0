package fencelock

import (
	"crypto/sha1"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func TestAScriptCallHasEachWordUnchanged(t *testing.T) {
	name, large := strings.Repeat("n", 500), strings.Repeat("\x00\xff", 100_000)
	for _, value := range []string{"", large} {
		call, err := FencedWithFence(name, 7).ScriptCall(Command{"RPUSH", []byte("k\xff"), value, -5, uint8(6), 0.25})
		testredis.Must(t, err)
		if call.SHA1 != fmt.Sprintf("%x", sha1.Sum([]byte(call.Source))) {
			t.Error("the hash is not that of the source")
		}
		if call.Keys[0] != name || call.Keys[len(call.Keys)-1] != "k\xff" {
			t.Errorf("the keys are %q", call.Keys)
		}
		if !slices.Equal(call.Args, []string{"held", "7", "6", "RPUSH", "k\xff", value, "-5", "6", "0.25"}) {
			t.Errorf("the arguments are %.20q", call.Args)
		}
	}
}

func TestBadArgumentsOfAFencedCallAreRefused(t *testing.T) {
	fenced, get := FencedWithFence("a", 7), Command{"GET", "k"}
	for _, command := range []Command{{}, {"GET k"}, {"BLPOP", "k", 0}, {"GET", nil}, {"EXPIRE", "k", time.Second}} {
		_, err := fenced.ScriptCall(command)
		expect(t, err, ErrInvalidArgument)
	}
	for _, bad := range []*Fenced{
		fenced.WithMark(""), FencedWithFence("", 7), FencedWithFence("\xff", 7), FencedWithFence("a", 0), FencedWithFence("a", 1<<63),
	} {
		_, err := bad.ScriptCall(get)
		expect(t, err, ErrInvalidArgument)
	}
	for _, reply := range [][]any{nil, {"1"}, {int64(-1)}} {
		_, err := fenced.CheckReply(reply)
		expect(t, err, ErrBackend)
	}
}

func TestAFencedCallChecksItsLease(t *testing.T) {
	client, err := Connect(t.Context(), "memory:"+t.Name())
	testredis.Must(t, err)
	defer client.Close()
	lease := mustLock(t, client, "a", TTL(time.Hour))
	_, err = lease.Fenced().ScriptCall(Command{"GET", "k"})
	expect(t, err, ErrUnsupported)

	marked := lease.Fenced().WithMark("mark")
	call, err := marked.ScriptCall(Command{"GET", "k"})
	if !slices.Equal(call.Keys, []string{"mark", "k"}) {
		t.Fatal(call.Keys, err)
	}
	_, err = marked.CheckReply([]any{int64(-2), "OK", []byte("WRONGTYPE")})
	var failed *Error
	if !errors.As(err, &failed) || failed.Kind != ErrBackend || len(failed.Replies) != 2 || !strings.Contains(failed.Message, "WRONGTYPE") {
		t.Fatal(err)
	}
	testredis.Must(t, lease.Close())
	_, err = marked.ScriptCall(Command{"GET", "k"})
	if !errors.As(err, &failed) || failed.Kind != ErrNotHeld || failed.Lock != "a" {
		t.Fatal(err)
	}
	_, err = marked.CheckReply([]any{int64(0)})
	expect(t, err, ErrLost)
}

func TestAFencedFileTellsMissingFromEmptyOrAsksForTheLibrary(t *testing.T) {
	client, path := connect(t), filepath.Join(t.TempDir(), "report")
	lease := mustLock(t, client, "a", TTL(time.Hour))
	_, err := lease.FencedFile(path + "\x00")
	expect(t, err, ErrInvalidArgument)
	file, err := lease.FencedFile(path)
	if client.Module() == "wasm" {
		expect(t, err, ErrUnsupported)
		if engine.Native == nil && !strings.Contains(err.Error(), "fencelock_native") {
			t.Errorf("%q does not say how to get the library", err)
		}
		return
	}
	testredis.Must(t, err)
	if content, err := file.Read(); content != nil || err != nil {
		t.Fatal(content, err)
	}
	testredis.Must(t, file.Replace(nil))
	if content, err := file.Read(); content == nil || len(content) != 0 {
		t.Fatal(content, err)
	}
	_, err = FencedFileWithFence(path, lease.Fence()+1)
	testredis.Must(t, err)
	expect(t, file.Replace([]byte("late")), ErrLost)
	testredis.Must(t, lease.Close())
	_, err = lease.FencedFile(path)
	expect(t, err, ErrNotHeld)
}
