package overview

import "fmt"

// checkDifferences reports the views in which a verification has found wrong rows.
func (r *Reading) checkDifferences() {
	for _, d := range r.differing {
		if c := r.findConsumer(d.Consumer, d.Version); c != nil && c.serving() {
			r.report(Problem{Subject: c.problem(0).Subject}, Warning, ViewDiffers,
				fmt.Sprintf("%s has %s, as its latest verification has found.", c.title(), count(d.Rows, "wrong row")),
				"Correct it with "+c.command("rebuild")+".")
		}
	}
}
