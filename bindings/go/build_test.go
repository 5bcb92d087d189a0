package fencelock

import (
	"crypto/tls"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

const modulePath = "github.com/fencelock/fencelock/bindings/go"

// runGo runs the go command for Linux with cgo, and returns its output. The tests only list packages, as a build in
// another folder would compile the translated module again.
func runGo(t *testing.T, folder string, arguments ...string) string {
	t.Helper()
	command := exec.Command("go", arguments...)
	command.Dir = folder
	command.Env = append(command.Environ(), "GOOS=linux", "GOARCH="+runtime.GOARCH, "CGO_ENABLED=1", "GOFLAGS=")
	var log strings.Builder
	command.Stderr = &log
	output, err := command.Output()
	if err != nil {
		t.Fatalf("go %v: %v\n%s", arguments, err, &log)
	}
	return string(output)
}

func TestAVendoredCopyHasTheFallbackLibrary(t *testing.T) {
	here, err := os.Getwd()
	testredis.Must(t, err)
	project := t.TempDir()
	source := "package main\nimport _ \"" + modulePath + "\"\nfunc main() {}\n"
	testredis.Must(t, os.WriteFile(filepath.Join(project, "main.go"), []byte(source), 0o600))
	runGo(t, project, "mod", "init", "shop")
	runGo(t, project, "mod", "edit", "-require="+modulePath+"@v0.1.0", "-replace="+modulePath+"="+here)
	runGo(t, project, "mod", "vendor")

	flags := runGo(t, project, "list", "-mod=vendor", "-f", `{{join .CgoLDFLAGS "\n"}}`, modulePath+"/internal/native")
	for flag := range strings.Lines(flags) {
		folder, isFolder := strings.CutPrefix(strings.TrimSpace(flag), "-L")
		if _, err := os.Stat(filepath.Join(folder, "libfencelock.a")); isFolder && err == nil && strings.Contains(folder, "vendor") {
			return
		}
	}
	t.Fatalf("the linker finds no vendored libfencelock.a by these flags:\n%s", flags)
}

func TestAStaticBuildHasNoCgoUnlessItAsksForTheLibrary(t *testing.T) {
	for tags, wantsCgo := range map[string]bool{"": true, "netgo,osusergo": false, "netgo,osusergo,fencelock_native": true} {
		packages := runGo(t, ".", "list", "-deps", "-tags="+tags, "-f", "{{if .CgoFiles}}{{.ImportPath}}{{end}}", ".")
		if strings.Contains(packages, "/internal/native") != wantsCgo || !wantsCgo && packages != "" {
			t.Errorf("with the tags %q, these packages have C code: %q", tags, packages)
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
