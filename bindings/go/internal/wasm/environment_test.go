package wasm

import (
	"os/user"
	"runtime"
	"testing"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func TestTheHomeIsFoundWithoutItsVariable(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux keeps its users in /etc/passwd")
	}
	account, err := user.Current()
	testredis.Must(t, err)
	account, err = user.LookupId(account.Uid)
	testredis.Must(t, err)
	t.Setenv("HOME", "")
	if home := homeDirectory(); home != account.HomeDir {
		t.Errorf("the home is %q, and not %q", home, account.HomeDir)
	}
}
