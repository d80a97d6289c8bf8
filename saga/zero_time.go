package saga

import (
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Never returns a time that does not come. Return it from [Step.DeadlineAt] or [CountFrom] for something that does not
// expire. The zero time fails the reaction there, because it may mean "never" as well as "at once".
func Never() time.Time { return time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC) }

// checksTimesExtra is set in Instance.Extra if a zero time fails a reaction of the instance. For an instance of a release
// before 1.0, which lacks it, that time has passed. It is stored.
const checksTimesExtra = "times:"

// zeroDeadlineExtra names the function that has returned the zero time. It is never stored, because that reaction fails.
const zeroDeadlineExtra = "zero deadline:"

// isZeroTime reports whether the program has not set a time. That includes the zero time plus a period of grace.
func isZeroTime(at time.Time) bool { return at.UTC().Year() <= 1 }

// isUntilZeroTime is isZeroTime for a duration from now. Time.Sub limits that to 292 years.
func isUntilZeroTime(d time.Duration) bool { return d < -290*365*24*time.Hour }

func checksTimes(i *flow.Instance) bool { return i.Extra[checksTimesExtra] != "" }

// zeroTimeError is the failure of a reaction in which source has returned the zero time.
func zeroTimeError(ref flow.Ref, source string) error {
	return fmt.Errorf(`saga: %s: %s returned the zero time: return saga.Never() for "never", or a time that has passed for "at once"`, ref, source)
}

// checkTime notes for [transition.checkDeadlines] if a function of a step has returned the zero time.
func (t *transition) checkTime(at time.Time, function string, step *stepPlan) {
	if isZeroTime(at) && checksTimes(t.i) {
		t.i.Extra[zeroDeadlineExtra] = fmt.Sprintf("%s of step %q", function, step.name)
	}
}

// checkDeadlines fails the reaction if a function has returned the zero time in it.
func (t *transition) checkDeadlines() error {
	if source := t.i.Extra[zeroDeadlineExtra]; source != "" {
		return zeroTimeError(t.i.Ref, source)
	}
	return nil
}
