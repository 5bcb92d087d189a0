package wasm

import (
	"sync"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/module"
)

// sha1Length is the length of the script's hash in hex.
const sha1Length = 40

// fencedScript returns a call that has only the script's hash and source.
var fencedScript = sync.OnceValues(func() (engine.ScriptCall, error) {
	result := callClientless(func(s *session) int32 { return s.module.Xfenced_source() })
	if result.err != nil {
		return engine.ScriptCall{}, result.err
	}
	return engine.ScriptCall{SHA1: string(result.text[:sha1Length]), Source: string(result.text[sha1Length:])}, nil
})

// fencer implements [engine.Fencer] without a lease.
type fencer struct {
	name  string
	fence uint64
}

func (wasmEngine) Fencer(name string, fence uint64) engine.Fencer { return fencer{name, fence} }

func (f fencer) ScriptCall(mark *string, commands [][]string) (engine.ScriptCall, error) {
	if err := checkUTF8(stringArgument{"the name", &f.name}); err != nil {
		return engine.ScriptCall{}, err
	}
	return f.buildCall((*module.Module).Xfenced_call, mark, commands)
}

// buildCall passes the commands and the mark key to export, a function of the module that builds the call of the fenced
// script.
func (f fencer) buildCall(
	export func(m *module.Module, count, length int32) int32, mark *string, commands [][]string,
) (engine.ScriptCall, error) {
	result := callClientless(func(s *session) int32 {
		d := s.newInput()
		d.numbers = append(d.numbers, float64(f.fence))
		d.addText(&f.name)
		d.addText(mark)
		for _, words := range commands {
			d.numbers = append(d.numbers, float64(len(words)))
			for i := range words {
				d.addText(&words[i])
			}
		}
		return export(s.module, int32(len(d.numbers)), s.writeBuiltInput(d))
	})
	if result.err != nil {
		return engine.ScriptCall{}, result.err
	}
	call, err := fencedScript()
	call.SetWords(result.text, int(result.detail))
	return call, err
}

func (f fencer) CheckStatus(status int64, failure string) error {
	return callClientless(func(s *session) int32 {
		s.writeInput([]byte(f.name + failure))
		return s.module.Xfenced_status(int32(status), int32(len(f.name)), int32(len(failure)))
	}).err
}

func (l *lease) ScriptCall(mark *string, commands [][]string) (engine.ScriptCall, error) {
	s := l.session
	named := query(s, record{err: s.lostError()}, func(now float64) record {
		named := s.readRecord(s.module.Xfenced_name(l.number, int32(boolToFloat(mark != nil)), now))
		named.err = l.withName(named.err)
		return named
	})
	if named.err != nil {
		return engine.ScriptCall{}, named.err
	}
	return fencer{string(named.text), l.fence}.ScriptCall(mark, commands)
}

func (l *lease) CheckStatus(status int64, failure string) error {
	if status == 0 {
		l.session.run(func(now float64) { l.session.module.Xconfirm(l.number, now) })
	}
	return fencer{l.name, l.fence}.CheckStatus(status, failure)
}

func (l *leaseSet) ScriptCall(mark *string, commands [][]string) (engine.ScriptCall, error) {
	s := l.session
	locks := query(s, record{err: s.lostError()}, func(now float64) record {
		return s.readRecord(s.module.Xfenced_locks(l.number, now))
	})
	if locks.err != nil {
		return engine.ScriptCall{}, locks.err
	}
	return fencer{name: string(locks.text)}.buildCall((*module.Module).Xfenced_set_call, mark, commands)
}

func (l *leaseSet) CheckStatus(status int64, failure string) error {
	s := l.session
	err := s.lostError()
	s.run(func(now float64) {
		err = s.readRecord(s.module.Xfenced_set_status(l.number, int32(status), s.writeInput([]byte(failure)), now)).err
	})
	return err
}

func (wasmEngine) OpenFile(string, uint64) (engine.File, error) {
	return nil, &engine.Failure{Code: engine.Unsupported, Message: "a FencedFile needs the C library", NeedsNative: true}
}
