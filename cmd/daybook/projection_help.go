package main

// projectionHelp is the help of each projection command.
var projectionHelp = map[string]struct{ long, example string }{
	"list": {
		`List every version of every projection. Readers use the active version. A shadow
is a rebuild of that version.`,
		examples(`projection list -o json`),
	},
	"show": {
		`Show the versions of a projection with their state, checkpoint and workers. A
running build also shows its rate and ETA. A window projection shows its
watermark and late events if the database role can read its tables.`,
		examples(`projection show balances`),
	},
	"history": {
		`List the recorded operator actions on a projection, with actor and reason.`,
		examples(`projection history balances`),
	},
	"pause": {
		`Pause all versions of a projection, or one, in every process. No batch commits
after the command returns. For an inline view, only a rebuild can be paused.`,
		examples(`projection pause balances --reason "index maintenance"`),
	},
	"resume": {
		`Resume a version that was paused, or that stopped after an error. Without VERSION,
resume all except cancelled and replaced ones.`,
		examples(`projection resume balances`),
	},
	"drop": {
		`Delete a version with its checkpoints, dead letters and tables. This cannot be
undone. It is refused while the version is deployed. The database role must own
the tables. If a handler projection does not list its Tables, drop them yourself.

To delete a projection that you removed from the application, pause it and drop
each version, the active one last. That also drops its SQL views. An active
inline version cannot be dropped.`,
		examples(`projection drop balances 1`),
	},
	"switch": {
		`Make a version active once it has caught up. VERSION defaults to the one being
built.`,
		examples(`projection switch balances 2`),
	},
	"rollback": {
		`Let the previous version catch up, then make it active. A running process must
define that version.`,
		examples(`projection rollback balances --reason "wrong totals in v2"`),
	},
	"rebuild": {
		`Replay the log beside the live rows, and replace them when the replay has caught
up. If a build is already pending, resume it. Ctrl-C leaves the rebuild running.`,
		examples(`projection rebuild balances --rate 5000`, `projection rebuild balances --cancel`),
	},
	"verify": {
		`Recompute a view from its events and list the keys whose rows differ. The exit
code is 3 if any do.`,
		examples(`projection verify balances`, `projection verify balances --repair account-7`),
	},
}
