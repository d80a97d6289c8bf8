package names

import (
	"fmt"
	"regexp"
	"strings"
)

// stepSuffix matches the text after "saga.NAME" in the command type of a saga.Call, and captures the saga's version.
var stepSuffix = regexp.MustCompile(`^\.v(\d+)\.`)

// callRemedy says how to restore n if it is the command type of a saga.Call or saga.CallOn. Otherwise it returns "".
func (c Checker) callRemedy(n Name) string {
	for _, s := range c.Sagas {
		suffix, ok := strings.CutPrefix(n.Name, "saga."+s.Name)
		if !ok || n.Kind != Command {
			continue
		}
		if suffix == "" {
			return fmt.Sprintf("keep `saga.CallOn(%q, ...)` registered under this name until its calls have finished", s.Name)
		}
		if match := stepSuffix.FindStringSubmatch(suffix); match != nil {
			return fmt.Sprintf("restore the step's name and its call in version %s of saga %q, "+
				"or raise the saga's Version and keep the old definition registered until its instances have finished", match[1], s.Name)
		}
	}
	return ""
}
