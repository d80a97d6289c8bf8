package operations

import "context"

// newVersion deploys the next version of the views and the window. The earlier one is retired, and keeps its rows.
var newVersion = operation{
	name: "new version",
	run: func(_ context.Context, t *tenant) error {
		t.stop()
		t.release.version++
		t.world.deployment = t.deploy(t.databases(), t.broker)
		return nil
	},
}
