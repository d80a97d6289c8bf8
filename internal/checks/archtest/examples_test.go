package archtest

import (
	"go/doc"
	"path"
	"strings"
	"testing"
)

const brokerOverview = "tests of this module link no broker client; TestContract in the integration module runs the overview's code"

// withoutRunningExample lists the public packages whose usual way cannot run as an example.
var withoutRunningExample = map[string]string{
	"outbox/jetstream":   brokerOverview,
	"outbox/kafka":       brokerOverview,
	"outbox/rabbitmq":    brokerOverview,
	"outbox/redisstream": brokerOverview,
	"outbox/sqlqueue":    brokerOverview,
}

// The overview of a package begins with the usual way to use it. Its func Example shows that this way works.
func TestPublicPackagesHaveAnExampleThatRuns(t *testing.T) {
	t.Parallel()
	runs := map[string]bool{} // by directory
	for name, file := range parsePublic(t, func(name string) bool {
		return !strings.HasPrefix(name, "integration/") && (!strings.HasSuffix(name, "_test.go") || strings.HasPrefix(path.Base(name), "example"))
	}) {
		dir := path.Dir(name)
		found := runs[dir]
		for _, example := range doc.Examples(file) {
			found = found || example.Name == "" && example.Output != ""
		}
		runs[dir] = found
	}
	for dir, found := range runs {
		if !found && withoutRunningExample[dir] == "" {
			t.Errorf("%s: add a func Example with an output comment to a file example*_test.go", dir)
		}
	}
	for dir := range withoutRunningExample {
		if found, exists := runs[dir]; found || !exists {
			t.Errorf("%s needs no exception: remove it from withoutRunningExample", dir)
		}
	}
	if len(runs) < 30 {
		t.Errorf("only %d packages were read", len(runs))
	}
}
