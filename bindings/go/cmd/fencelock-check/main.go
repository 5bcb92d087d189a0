// Command fencelock-check reports whether programs that are built on this machine contain fencelock's C library, and
// what is missing if not. Without the library, programs can't use file: URLs.
package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// version is the version of the C library that the Go package needs.
const version = "0.1.0"

type check struct {
	name, remedy string
	// find returns a description of the installed prerequisite, or an error if it is missing.
	find func() (string, error)
}

func output(program string, arguments ...string) (string, error) {
	stdout, err := exec.Command(program, arguments...).Output()
	return strings.TrimSpace(string(stdout)), err
}

func goEnv(name string) string {
	value, _ := output("go", "env", name)
	return value
}

var checks = []check{
	{
		"cgo", "set CGO_ENABLED=1; to cross-compile, set CC to a C compiler for the target as well",
		func() (string, error) {
			if goEnv("CGO_ENABLED") != "1" {
				return "", fmt.Errorf("CGO_ENABLED=%s", goEnv("CGO_ENABLED"))
			}
			return "on", nil
		},
	},
	{
		"a C compiler", "install gcc, on Debian: apt install gcc",
		func() (string, error) { return exec.LookPath(strings.Fields(goEnv("CC") + " gcc")[0]) },
	},
	{
		"pkg-config", "install it, on Debian: apt install pkg-config",
		func() (string, error) { return exec.LookPath("pkg-config") },
	},
	{
		"fencelock's C library",
		"in a clone of fencelock: make install PREFIX=/usr/local. With another PREFIX, set PKG_CONFIG_PATH to its lib/pkgconfig",
		func() (string, error) {
			found, err := output("pkg-config", "--modversion", "fencelock-static")
			if err == nil && found != version {
				err = fmt.Errorf("it is version %s, and this package needs %s", found, version)
			}
			return found, err
		},
	},
}

func main() {
	isComplete := true
	for _, check := range checks {
		found, err := check.find()
		if err != nil {
			isComplete = false
			fmt.Printf("MISSING  %s (%v)\n         %s\n", check.name, err, check.remedy)
			continue
		}
		fmt.Printf("ok       %s: %s\n", check.name, found)
	}
	if !isComplete {
		fmt.Println("Programs work without it, on every backend except file:.")
		os.Exit(1)
	}
	fmt.Println("Build with -tags fencelock_native. Without the tag, a program only has the library if that is in\n" +
		"/usr/local or /usr, and the build has no tag netgo.")
}
