// This program checks the types of the packages that `go list -deps -json` prints, and compiles nothing.
package main

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"os"
	"path/filepath"
)

// listed is a package as `go list` prints it, after all that it imports.
type listed struct {
	Dir, ImportPath string
	GoFiles         []string
	ImportMap       map[string]string
	Standard        bool
}

var (
	positions = token.NewFileSet()
	checked   = map[string]*types.Package{"unsafe": types.Unsafe}
)

// Import implements types.Importer.
func (l listed) Import(path string) (*types.Package, error) {
	if vendored, is := l.ImportMap[path]; is {
		path = vendored
	}
	return checked[path], nil
}

func (l listed) check() (*types.Package, error) {
	var files []*ast.File
	for _, name := range l.GoFiles {
		file, err := parser.ParseFile(positions, filepath.Join(l.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	config := types.Config{Importer: l, IgnoreFuncBodies: l.Standard}
	return config.Check(l.ImportPath, positions, files, nil)
}

func main() {
	log.SetFlags(0)
	for list := json.NewDecoder(os.Stdin); list.More(); {
		var next listed
		err := list.Decode(&next)
		if err == nil && checked[next.ImportPath] == nil {
			checked[next.ImportPath], err = next.check()
		}
		if err != nil {
			log.Fatal(err)
		}
	}
}
