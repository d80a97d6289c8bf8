//go:build unix

package demo

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/daybook-go/daybook/integration/brokertest"
)

const (
	rulesFile         = root + "/telemetry/alerts.yaml"
	ruleTestsFile     = root + "/telemetry/testdata/alerts_test.yaml"
	installPrometheus = "on Debian and Ubuntu, apt-get install prometheus"
)

// ruleFile holds the names and expressions of alert rules, without their waiting periods.
type ruleFile struct {
	Groups []struct {
		Name  string
		Rules []struct{ Alert, Expr string }
	}
}

func decodeFile[T any](t *testing.T, path string, unmarshal func([]byte, any) error) (value T) {
	t.Helper()
	text, err := os.ReadFile(path)
	check(t, err)
	check(t, unmarshal(text, &value))
	return value
}

func TestAlertRules(t *testing.T) {
	t.Parallel()
	promtool := brokertest.Installed(t, "promtool", installPrometheus)
	for _, args := range [][]string{{"check", "rules", "--lint-fatal", rulesFile}, {"test", "rules", ruleTestsFile}} {
		if out, err := exec.CommandContext(t.Context(), promtool, args...).CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", args, err, out)
		}
	}
	tests, err := os.ReadFile(ruleTestsFile)
	check(t, err)
	for _, group := range decodeFile[ruleFile](t, rulesFile, yaml.Unmarshal).Groups {
		for _, rule := range group.Rules {
			if !strings.Contains(string(tests), `alertname="`+rule.Alert+`"`) {
				t.Errorf("%s has no test in %s", rule.Alert, ruleTestsFile)
			}
		}
	}
}
