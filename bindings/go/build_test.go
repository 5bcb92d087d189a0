package fencelock

import (
	"bytes"
	"crypto/tls"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

const modulePath = "github.com/fencelock/fencelock/bindings/go"

// listCgoPackages returns the packages with C code that match the arguments of `go list`, for Linux with cgo.
func listCgoPackages(t *testing.T, arguments ...string) []string {
	t.Helper()
	command := exec.Command("go", append([]string{"list", "-deps", "-f", "{{if .CgoFiles}}{{.ImportPath}}{{end}}"}, arguments...)...)
	command.Env = append(command.Environ(), "GOOS=linux", "GOARCH="+runtime.GOARCH, "CGO_ENABLED=1", "GOFLAGS=")
	var log strings.Builder
	command.Stderr = &log
	output, err := command.Output()
	if err != nil {
		t.Fatalf("go list %v: %v\n%s", arguments, err, &log)
	}
	return strings.Fields(string(output))
}

func TestOnlyTheBuildTagLinksTheLibrary(t *testing.T) {
	for _, name := range listCgoPackages(t, "./...") {
		if strings.HasPrefix(name, modulePath) {
			t.Errorf("a default build compiles the C code of %s", name)
		}
	}
	if packages := listCgoPackages(t, "-tags=fencelock_native", "."); !slices.Contains(packages, modulePath+"/internal/native") {
		t.Errorf("a build with the tag lacks the library: only %q have C code", packages)
	}
}

func TestAStaticBuildHasNoCgo(t *testing.T) {
	if packages := listCgoPackages(t, "-tags=netgo", "."); len(packages) != 0 {
		t.Errorf("these packages have C code: %q", packages)
	}
}

// The compiler needs about 8 KB of memory for each line of a package, and a first build has to fit into 1.5 GB.
func TestNoGeneratedPackageIsTooLargeToCompile(t *testing.T) {
	lines := map[string]int{}
	testredis.Must(t, filepath.WalkDir("internal/module", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		source, err := os.ReadFile(path)
		lines[filepath.Dir(path)] += bytes.Count(source, []byte("\n"))
		return err
	}))
	for folder, count := range lines {
		if count > 110_000 {
			t.Errorf("%s has %d lines; see scripts/build/split_go_module.py", folder, count)
		}
	}
}

func TestARefusedBackendSaysHowToGetTheLibrary(t *testing.T) {
	t.Setenv(moduleVariable, "wasm")
	advice := "-tags fencelock_native"
	if engine.Native != nil {
		advice = "unset " + moduleVariable
	}
	for _, url := range []string{"file:locks", "postgres://app@127.0.0.1:" + testredis.FreePort(t) + "/shop?sslrootcert=ca.pem&sslcrl=revoked.pem"} {
		for want, option := range map[string]ClientOption{advice: Lazy(), "leave TLSConfig out": TLSConfig(&tls.Config{})} {
			_, err := Connect(t.Context(), url, option)
			expect(t, err, ErrUnsupported)
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%q lacks %q", err, want)
			}
		}
	}
}
