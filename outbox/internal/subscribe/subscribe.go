// Package subscribe keeps a Watermill subscription open for subscriptions and inboxes.
package subscribe

import (
	"strings"

	"github.com/daybook-go/daybook/internal/service"
)

// CheckName checks the name of a group or an inbox.
func CheckName(f *service.Faults, field, name string) {
	f.Require(name != "" && len(name) <= 200 && !strings.ContainsFunc(name, func(r rune) bool { return r < ' ' }),
		"%s: %q: want 1 to 200 bytes without control characters", field, name)
}
