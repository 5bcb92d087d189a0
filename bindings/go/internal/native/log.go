//go:build cgo && fencelock_native

package native

/*
#include "native.h"
extern void fencelockGoLog(void *userdata, fencelock_log_record *record);
static inline int32_t fencelock_go_set_log(int32_t level, fencelock_error **error) {
  return fencelock_set_log_records(level, (fencelock_record_callback)fencelockGoLog, NULL, error);
}
*/
import "C"

import (
	"unsafe"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

func (library) SetLog(verbosity int) error {
	var cErr *C.fencelock_error
	return takeError(C.fencelock_go_set_log(C.int32_t(verbosity), &cErr), cErr)
}

//export fencelockGoLog
func fencelockGoLog(_ unsafe.Pointer, record *C.fencelock_log_record) {
	var fields []any
	for _, field := range unsafe.Slice(record.fields, record.field_count) {
		name := C.GoString(field.name)
		fields = append(fields, name, engine.LogValue(name, C.GoStringN(field.text, C.int(field.text_len))))
	}
	engine.Log(int(record.level), C.GoString(record.message), fields...)
}
