package wasm

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"math"
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// These imports give the module access to libpq's settings, to facts about the process and to the wall clock.

// The facts that the module can request from Xfact.
const (
	factUser = iota
	factHome
	factSystem
	factHostName
	factProcessID
)

// The results of Xstat.
const (
	statMissing      = -1
	statFailed       = -2
	statFile         = 1
	statOpenToOthers = 2
)

// Xvariable writes the value of an environment variable, and returns its length; -1 if it is not set.
func (i *instance) Xvariable(name, length, to, capacity int32) int32 {
	value, isSet := os.LookupEnv(string(i.bytes(name, length)))
	if !isSet {
		return -1
	}
	return int32(copy(i.bytes(to, capacity), value))
}

// Xfact writes a fact about the process, and returns its length; -1 if it is not known.
func (i *instance) Xfact(which, to, capacity int32) int32 {
	var value string
	switch which {
	case factUser:
		value, _ = currentUser()
	case factHome:
		value = homeDirectory()
	case factSystem:
		value = runtime.GOOS
	case factHostName:
		value, _ = os.Hostname()
	case factProcessID:
		value = strconv.Itoa(os.Getpid())
	}
	if value == "" {
		return -1
	}
	return int32(copy(i.bytes(to, capacity), value))
}

// currentUser returns the user's name, and the home directory in /etc/passwd if there is one. It avoids os/user, whose cgo
// code would keep a netgo build from being static.
func currentUser() (name, home string) {
	users, _ := os.ReadFile("/etc/passwd")
	for line := range strings.Lines(string(users)) {
		if fields := strings.Split(line, ":"); len(fields) > 5 && fields[2] == strconv.Itoa(os.Geteuid()) {
			return fields[0], fields[5]
		}
	}
	if runtime.GOOS == "windows" {
		return os.Getenv("USERNAME"), ""
	}
	return os.Getenv("USER"), ""
}

// homeDirectory finds the home as libpq does. A service often has no HOME, and its root.crt must still count.
func homeDirectory() string {
	home, err := os.UserHomeDir()
	if err != nil {
		_, home = currentUser()
	}
	return home
}

// Xstat describes a file, and writes its size.
func (i *instance) Xstat(path, length, size int32) (flags int32) {
	info, err := os.Stat(string(i.bytes(path, length)))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return statMissing
	} else if err != nil {
		return statFailed
	}
	binary.LittleEndian.PutUint64(i.bytes(size, 8), math.Float64bits(float64(info.Size())))
	if info.Mode().IsRegular() {
		flags |= statFile
	}
	if runtime.GOOS != "windows" && info.Mode().Perm()&0o077 != 0 {
		flags |= statOpenToOthers
	}
	return flags
}

// Xunix_time returns the time of day, in ms since 1970.
func (*instance) Xunix_time() float64 { return float64(time.Now().UnixMicro()) / 1e3 }
