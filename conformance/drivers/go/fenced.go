package main

import (
	"fmt"
	"strconv"
	"strings"
	"sync"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/goredisfencelock"
	"github.com/redis/go-redis/v9"
)

var files sync.Map

// fence returns the request's fencing token; 0, which fencelock refuses, if that is no number.
func (r request) fence() uint64 {
	fence, _ := strconv.ParseUint(r.args["fence"], 10, 64)
	return fence
}

func (r request) fenced() (string, error) {
	options, err := redis.ParseURL(r.args["url"])
	if err != nil {
		return "", err
	}
	rdb := redis.NewClient(options)
	defer rdb.Close()
	data := goredisfencelock.FencedWithFence(rdb, r.args["name"], r.fence())
	if _, has := r.args["lease"]; has {
		data = goredisfencelock.Fenced(rdb, r.lease())
	}
	if _, has := r.args["set"]; has {
		data = goredisfencelock.FencedAll(rdb, r.set())
	}
	if mark, has := r.args["mark"]; has {
		data = data.WithMark(mark)
	}
	var commands []fencelock.Command
	for text := range strings.SplitSeq(r.args["commands"], ";") {
		var command fencelock.Command
		for word := range strings.SplitSeq(text, ",") {
			command = append(command, word)
		}
		commands = append(commands, command)
	}
	replies, err := data.Run(r.ctx, commands...)
	texts := make([]string, len(replies))
	for i, reply := range replies {
		if texts[i] = "nil"; reply != nil {
			texts[i] = fmt.Sprint(reply)
		}
	}
	return "replies=" + encode(strings.Join(texts, ",")), err
}

// onFile executes the operations on a fenced file.
func (r request) onFile() (string, error) {
	if r.op == "open_file" {
		file, err := r.openFile()
		files.Store(r.args["file"], file)
		return "", err
	}
	stored, _ := files.Load(r.args["file"])
	file := stored.(*fencelock.FencedFile)
	if r.op == "replace_file" {
		return "", file.Replace([]byte(r.args["content"]))
	}
	content, err := file.Read()
	if content == nil {
		return "missing=1", err
	}
	return "content=" + encode(string(content)), nil
}

func (r request) openFile() (*fencelock.FencedFile, error) {
	if _, has := r.args["lease"]; has {
		return r.lease().FencedFile(r.args["path"])
	}
	return fencelock.FencedFileWithFence(r.args["path"], r.fence())
}
