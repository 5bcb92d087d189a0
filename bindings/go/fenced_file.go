package fencelock

import (
	"runtime"
	"strings"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// FencedFile is a file that a holder reads and replaces as a whole, and that no late holder can change. Once a holder has
// opened the file, the calls of all holders with a smaller fencing token fail. The lock must be exclusive.
//
// The folder FILE.fence keeps the greatest token, so don't delete it. A FencedFile needs the C library. It is safe for
// concurrent use, and needs no closing. Its calls block on the disk.
type FencedFile struct {
	_      noCopy
	engine engine.File
}

// FencedFile opens a file under this lease, which is checked only now. Open the file before reading it. It need not
// exist, but its folder must. Errors are those of [Lease.Err] and [FencedFileWithFence].
func (l *Lease) FencedFile(path string) (*FencedFile, error) {
	defer runtime.KeepAlive(l)
	if opener, canOpen := l.engine.(engine.FileOpener); canOpen {
		return openFencedFile(path, func() (engine.File, error) { return opener.OpenFile(path) })
	}
	// A client with a TLSConfig runs without the C library, even if the program has it.
	if err := l.Err(); err != nil {
		return nil, err
	}
	return FencedFileWithFence(path, l.Fence())
}

// FencedFileWithFence opens a file for a process that was only told the fencing token.
//
// It fails with [ErrLost] if a holder with a greater token has opened the file, and with [ErrUnsupported] without the C
// library. It fails with [ErrInvalidArgument] if path is a folder or its folder is missing, with [ErrDenied] without
// permission, and with [ErrBackend] for other failures of the file system.
func FencedFileWithFence(path string, fence uint64) (*FencedFile, error) {
	chosen, _, err := chooseEngine(&engine.ClientOptions{})
	if err != nil {
		return nil, err
	}
	return openFencedFile(path, func() (engine.File, error) { return chosen.OpenFile(path, fence) })
}

func openFencedFile(path string, open func() (engine.File, error)) (*FencedFile, error) {
	if strings.ContainsRune(path, 0) {
		return nil, invalidArgument("the path has a NUL byte; name a file in a folder that exists")
	}
	opened, err := open()
	if err != nil {
		return nil, publicError(adviseNative(err, &engine.ClientOptions{}))
	}
	file := &FencedFile{engine: opened}
	runtime.AddCleanup(file, engine.File.Free, opened)
	return file, nil
}

// Read returns the file's content. That is nil if the file does not exist, and empty but not nil for an empty file.
// Read fails with [ErrLost] if a newer holder has opened the file, and with [ErrDenied] or [ErrBackend].
func (f *FencedFile) Read() ([]byte, error) {
	defer runtime.KeepAlive(f)
	content, err := f.engine.Read()
	return content, publicError(err)
}

// Replace replaces the file atomically, and waits for the disk. The file keeps its permissions. Replace fails as
// [FencedFile.Read] does. The file is unchanged then, unless [Error.Ambiguous] is set.
func (f *FencedFile) Replace(content []byte) error {
	defer runtime.KeepAlive(f)
	return publicError(f.engine.Replace(content))
}
