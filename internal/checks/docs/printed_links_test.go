package docs

import "testing"

// printedLinks lists the pages and sections that the errors, findings and alerts of the releases name. Their binaries
// and rules stay in use, so none of these may move.
var printedLinks = []string{
	"docs/guides/row-security.md",
	"docs/operations/deployment.md#database-roles",
	"docs/operations/runbooks.md#a-checkpoint-is-ahead-of-the-log",
	"docs/operations/runbooks.md#a-consumer-is-falling-behind",
	"docs/operations/runbooks.md#a-rebuild-does-not-finish",
	"docs/operations/runbooks.md#a-saga-has-stopped-completing",
	"docs/operations/runbooks.md#a-saga-is-stuck",
	"docs/operations/runbooks.md#a-worker-is-down",
	"docs/operations/runbooks.md#all-consumers-are-stalled",
	"docs/operations/runbooks.md#an-erasure-does-not-finish",
	"docs/operations/runbooks.md#check-reports-defects",
	"docs/operations/runbooks.md#commands-are-failing",
	"docs/operations/runbooks.md#commands-are-slow-or-shed",
	"docs/operations/runbooks.md#dead-letters-are-waiting",
	"docs/operations/runbooks.md#metrics-are-absent",
	"docs/operations/runbooks.md#one-process-fails",
	"docs/operations/runbooks.md#status-reports-a-problem",
	"docs/operations/runbooks.md#the-outbox-keeps-growing",
	"docs/operations/runbooks.md#timers-or-schedules-are-late",
}

func TestLinksThatReleasesPrint(t *testing.T) {
	t.Parallel()
	for _, link := range printedLinks {
		if fault := checkLink(t, "README.md", link); fault != "" {
			t.Errorf("a release prints %q, which %s", link, fault)
		}
	}
}
