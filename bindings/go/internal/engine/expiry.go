package engine

import "time"

// IsPast says whether a time that was derived from time.Now has come. It also compares the time of day, as Go's
// monotonic clock stops while the machine sleeps.
func IsPast(expiry time.Time) bool {
	now := time.Now()
	return !now.Before(expiry) || now.UnixNano() >= expiry.UnixNano()
}
