package account

// YearClosed records that the account accepts no more postings dated in Year or earlier.
type YearClosed struct{ Year int }

// CarriedForward starts a new period. It holds the whole state, so a load need not read the earlier events.
type CarriedForward struct{ Account Account }

func (YearClosed) accountEvent()     {}
func (CarriedForward) accountEvent() {}

// CloseYear is the command that closes a year, and all earlier ones, for an account.
type CloseYear struct{ Year int }

// Decide closes the year and carries the account forward. If the year is already closed, it succeeds without an event.
func (c CloseYear) Decide(a Account) ([]Event, error) {
	if !a.Open || c.Year <= a.ClosedYear {
		return nil, nil
	}
	closed := YearClosed(c)
	return []Event{closed, CarriedForward{a.Evolve(closed)}}, nil
}
