package safetext_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/base/safetext"
)

//go:noinline
func panicWith(value any) { panic(value) }

func recovered(value any) (text, stack string) {
	defer func() {
		p := recover()
		text, stack = safetext.DescribePanic(p), safetext.PanicStack()
	}()
	panicWith(value)
	return "", ""
}

func TestPanicReportOmitsValue(t *testing.T) {
	t.Parallel()
	for _, value := range []any{"hunter2", errors.New("hunter2"), struct{ Secret string }{"hunter2"}} {
		text, stack := recovered(value)
		if strings.Contains(text+stack, "hunter2") || text == "" {
			t.Errorf("%T: got %q, want a description without the value; stack:\n%s", value, text, stack)
		}
		if !strings.Contains(stack, "safetext_test.panicWith") || !strings.Contains(stack, "panics_test.go:") || strings.Contains(stack, "0x") {
			t.Errorf("want the panicking function and no argument values, got:\n%s", stack)
		}
	}
}

func TestDescribePanicKeepsRuntimeError(t *testing.T) {
	t.Parallel()
	defer func() {
		if text := safetext.DescribePanic(recover()); !strings.Contains(text, "index out of range [3] with length 0") {
			t.Errorf("got %q, want the runtime's message", text)
		}
	}()
	var none []int
	i := 3
	_ = none[i]
}
