package service_test

import (
	"os"
	"regexp"
	"strconv"
	"testing"

	"github.com/daybook-go/daybook/internal/worker/service"
)

func TestOwnerNamesAreUnique(t *testing.T) {
	t.Parallel()
	form := regexp.MustCompile(`^[^/]+/` + strconv.Itoa(os.Getpid()) + `/[0-9a-f]{14}$`)
	one, other := service.OwnerName(), service.OwnerName()
	if !form.MatchString(one) || one == other {
		t.Errorf("got %q and %q, want two different names of the form host/pid/random", one, other)
	}
}
