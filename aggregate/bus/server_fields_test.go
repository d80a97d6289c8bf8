package bus_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
)

type (
	stamp struct {
		At time.Time `daybook:"now"`
	}
	misspelledTag struct {
		At time.Time `daybook:"time"`
	}
	numberAsTime struct {
		At int64 `daybook:"now"`
	}
	numberAsID struct {
		ID int `daybook:"id"`
	}
	stampsInSlice      struct{ Lines []stamp }
	stampBehindPointer struct{ Audit *stamp }
)

func TestMisplacedServerTagsPanic(t *testing.T) {
	t.Parallel()
	for want, declare := range map[string]func(){
		`use "now" or "id"`:         func() { bus.TypeOf[misspelledTag]("a") },
		"use time.Time":             func() { bus.TypeOf[numberAsTime]("a") },
		"use uuid.UUID or a string": func() { bus.TypeOf[numberAsID]("a") },
		"field Lines.At":            func() { bus.TypeOf[stampsInSlice]("a") },
		"field Audit.At":            func() { bus.TypeOf[stampBehindPointer]("a") },
	} {
		func() {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("got the panic %q, want %q in it", got, want)
				}
			}()
			declare()
		}()
	}
}
