package engine

import "time"

// IsPast reports whether a time that was derived from time.Now has been reached. It also compares the wall clock, as
// Go's monotonic clock stops while the machine sleeps.
func IsPast(expiry time.Time) bool {
	now := time.Now()
	return !now.Before(expiry) || now.UnixNano() >= expiry.UnixNano()
}
