package commandhttp_test

import (
	"net/http"
	"slices"
	"testing"

	"github.com/daybook-go/daybook/aggregate/commandhttp"
)

// Release c481233 had no built-in types with these names, so a program could define them freely.
func TestOwnTypesKeepTheNamesOfNewerBuiltInTypes(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"deleted", "value-taken"} {
		for status, want := range map[int]int{0: http.StatusUnprocessableEntity, http.StatusNotFound: http.StatusNotFound} {
			types := commandhttp.NewProblems("", commandhttp.ProblemType{Name: name, Status: status, Title: "Our own"}).Types()
			types = slices.DeleteFunc(types, func(p commandhttp.ProblemType) bool { return p.Name != name })
			if len(types) != 1 || types[0].Status != want || types[0].Remedy != "" {
				t.Errorf("%s with status %d: got %+v, want only the application's type, with status %d", name, status, types, want)
			}
		}
	}
}
