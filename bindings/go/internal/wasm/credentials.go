package wasm

// supplyCredentials calls the program's function, and passes the result to the module. The session must not be locked.
func (s *session) supplyCredentials(number uint32) {
	user, password, failure := s.login.Call()
	userLength := int32(len(user))
	if failure != nil {
		userLength, password = -1, failure.Error()
	}
	s.run(func(now float64) {
		s.writeInput([]byte(user + password))
		s.module.Xcredentials(int32(number), userLength, int32(len(password)), now)
	})
}
