package names

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/safetext"
)

func renameFinding(old *storedName, successor string) finding.Finding {
	name := old.Name.Name
	harm, declaration := "", fmt.Sprintf("Name: %q", name)
	switch old.Kind {
	case Aggregate:
		harm, declaration = "every stored aggregate looks empty", fmt.Sprintf("aggregate.Define(%q, ...)", name)
	case Command:
		harm, declaration = "its queued commands fail", fmt.Sprintf("daybook.Command(app, %q, ...)", name)
		if old.state == empty {
			harm = "a retry under an idempotency key from before the rename fails as a reused key"
		}
	case Projection:
		harm = "the handlers send their messages and commands again for all stored events"
	case Inbox:
		harm = "messages are applied again or missed"
	case Job:
		harm = "both names fire during a deployment or after a rollback, and unfinished firings are abandoned"
	case Topic:
		harm, declaration = "its subscribers receive no further events", fmt.Sprintf("app.Publish(%q, ...)", name)
	}
	return finding.Finding{
		Code: "renamed-" + string(old.Kind), Subject: name, AfterRollback: true,
		Cause:  fmt.Sprintf("%s %q seems to replace the stored %q, which is no longer registered, so %s", old.Kind, successor, name, harm),
		Remedy: fmt.Sprintf("keep the stored name with `%s`, and rename only Go identifiers", declaration),
	}
}

func unclaimedFinding(n Name) finding.Finding {
	harm, removal := "", "accept this finding"
	switch n.Kind {
	case Aggregate:
		harm = "its streams cannot be loaded"
	case Command:
		harm, removal = "its queued commands will fail", "send them again under a registered name"
	case Projection:
		harm, removal = "its tables are no longer updated", "pause it and drop its versions; see `"+safetext.Command("daybook projection show %s", n.Name)+"`"
	case Saga:
		harm, removal = "its events start nothing", "run `"+safetext.Command("daybook saga retire %s --reason WHY", n.Name)+"`"
	case Inbox:
		harm, removal = "its messages are not applied", "run `"+safetext.Command("daybook retire %s --reason WHY", n.Name)+"`"
	case Job:
		harm = "it no longer fires"
	case Topic:
		harm = "its subscribers receive no further events"
	case Group:
		harm = "its state in `daybook status` is no longer updated"
	}
	return finding.Finding{
		Code: "unclaimed-" + string(n.Kind), Subject: n.Name, AfterRollback: true,
		Cause:  fmt.Sprintf("%s %q is stored, but no running code seems to register it, so %s", n.Kind, n.Name, harm),
		Remedy: "register it under this name; if it was removed on purpose, " + removal,
	}
}
