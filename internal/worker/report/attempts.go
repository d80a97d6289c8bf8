package report

// The values of Work.Step in Process.Attempts.
const (
	FirstAttempt = "first attempts"
	LaterAttempt = "retries"
)

// RecordAttempt counts one attempt of a queued command or a job. The results count such work once, in the process of its
// last attempt, so they do not show a process whose work the others repeat. For a fault, err describes it.
func (r *Reporter) RecordAttempt(w Work, first bool, e Ending, err error) {
	w.Step = LaterAttempt
	if first {
		w.Step = FirstAttempt
	}
	r.attempts.Record(w, e, err)
}

func (r *Reporter) collectAttempts() []Result {
	all := r.attempts.Results()
	for i := range all {
		all[i].ofAttempts = true
	}
	return all
}
