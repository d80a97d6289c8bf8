package valuetest

import (
	"math"
	"math/big"
	"reflect"
	"regexp"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/govalues/decimal"
)

func diff(want, got any) string {
	return cmp.Diff(want, got, cmp.Exporter(func(reflect.Type) bool { return true }),
		cmp.Comparer(func(a, b time.Time) bool { return a.Format(time.RFC3339Nano) == b.Format(time.RFC3339Nano) }),
		cmp.Comparer(func(a, b float64) bool { return a == b || math.IsNaN(a) && math.IsNaN(b) }),
		cmp.Comparer(func(a, b decimal.Decimal) bool { return a == b }),
		cmp.Comparer(func(a, b big.Int) bool { return a.Cmp(&b) == 0 }),
		cmp.Comparer(func(a, b big.Rat) bool { return a.Cmp(&b) == 0 }))
}

// remedy matches the advice that every rejection must include.
var remedy = regexp.MustCompile(`: (use|give|export|remove|call|convert|clone|store|replace|limit|leave|hold|return|rename|name) `)

// Check stores v in every place and reads it back. The places in refused must reject v with an error that includes a
// remedy. Every other place must return v unchanged, or the converted value that becomes lists for that place.
func Check[T any](f *Fixture, name string, v T, refused places, becomes map[places]T) {
	f.t.Helper()
	for place := event; place <= outcome; place <<= 1 {
		want := v
		for in, other := range becomes {
			if in&place != 0 {
				want = other
			}
		}
		got, err := roundTrip(f, place, v)
		switch {
		case (err != nil) != (refused&place != 0):
			f.t.Errorf("%s, %s: error %v, want refused: %v", name, placeNames[place], err, err == nil)
		case err == nil:
			if d := diff(want, got); d != "" {
				f.t.Errorf("%s, %s (-want +got):\n%s", name, placeNames[place], d)
			}
		case !remedy.MatchString(err.Error()):
			f.t.Errorf("%s, %s: no remedy in %q", name, placeNames[place], err)
		}
	}
}
