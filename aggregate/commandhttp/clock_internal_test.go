package commandhttp

import (
	"testing"
	"time"
)

func TestTimesThatComeFromTheClock(t *testing.T) {
	t.Parallel()
	began := time.Date(2030, 1, 2, 12, 0, 7, 123_456_789, time.UTC)
	read, ended := began.Add(2*time.Microsecond), began.Add(5*time.Microsecond)
	for at, want := range map[time.Time]bool{
		read:                                   true,
		read.Truncate(time.Millisecond):        true,
		read.Truncate(time.Second):             true,
		read.AddDate(0, 0, 30):                 true,
		read.Truncate(time.Minute):             false,
		read.Add(-time.Millisecond):            false,
		read.Add(time.Hour).Round(time.Second): false,
	} {
		if got := isFromClock(at, began, ended); got != want {
			t.Errorf("%v: got %t, want %t", at, got, want)
		}
	}
}
