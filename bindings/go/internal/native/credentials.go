//go:build cgo && fencelock_native

package native

/*
#include "native.h"
extern void fencelockGoCredentials(uintptr_t login, uintptr_t result);
extern void fencelockGoForgetLogin(uintptr_t login);

// The handles cross as integers, as Go's runtime rejects a pointer that is no address.
static inline void fencelock_go_call_login(void *login, fencelock_credentials *result) {
  fencelockGoCredentials((uintptr_t)login, (uintptr_t)result);
}
static inline void fencelock_go_forget_login(void *login) { fencelockGoForgetLogin((uintptr_t)login); }
static inline int32_t fencelock_go_set_login(fencelock_client_options *options, uintptr_t login, fencelock_error **error) {
  return fencelock_client_options_set_credentials(options, fencelock_go_call_login, (void *)login,
                                                  fencelock_go_forget_login, error);
}
static inline void fencelock_go_credentials_set(uintptr_t result, const char *user, size_t user_len,
                                                const char *password, size_t password_len) {
  fencelock_credentials_set((fencelock_credentials *)result, user, user_len, password, password_len, NULL);
}
static inline void fencelock_go_credentials_fail(uintptr_t result, const char *reason, size_t reason_len) {
  fencelock_credentials_fail((fencelock_credentials *)result, reason, reason_len, NULL);
}
*/
import "C"

import (
	"runtime/cgo"
	"strings"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// setLogin gives the options a credentials callback. The library deletes the handle once no call can come any more.
func setLogin(options *C.fencelock_client_options, login *engine.Login, cErr **C.fencelock_error) C.int32_t {
	handle := cgo.NewHandle(login)
	status := C.fencelock_go_set_login(options, C.uintptr_t(handle), cErr)
	if status != C.FENCELOCK_OK {
		handle.Delete()
	}
	return status
}

//export fencelockGoCredentials
func fencelockGoCredentials(login, result C.uintptr_t) {
	user, password, failure := cgo.Handle(login).Value().(*engine.Login).Call()
	if failure != nil {
		reason, length := cText(strings.ToValidUTF8(failure.Error(), "\uFFFD"))
		C.fencelock_go_credentials_fail(result, reason, length)
		return
	}
	userBytes, userLength := cText(user)
	passwordBytes, passwordLength := cText(password)
	C.fencelock_go_credentials_set(result, userBytes, userLength, passwordBytes, passwordLength)
}

//export fencelockGoForgetLogin
func fencelockGoForgetLogin(login C.uintptr_t) { cgo.Handle(login).Delete() }
