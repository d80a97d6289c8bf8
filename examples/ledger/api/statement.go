package api

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/ledger/reports"
)

// maxStatementLines bounds the memory of a response.
const maxStatementLines = 10_000

type statementResponse struct {
	Account     string             `json:"account"`
	Month       string             `json:"month"`
	KnownAt     *time.Time         `json:"knownAt,omitempty"`
	Commodities []statementSection `json:"commodities"`
}

// statementSection is the part of a statement in one commodity.
type statementSection struct {
	Commodity string             `json:"commodity"`
	Opening   string             `json:"opening"`
	Postings  []statementPosting `json:"postings"`
	Closing   string             `json:"closing"`
}

type statementPosting struct {
	Date        journal.Date `json:"date"`
	RecordedAt  time.Time    `json:"recordedAt"`
	Entry       string       `json:"entry"`
	Description string       `json:"description"`
	Amount      string       `json:"amount"`
	Balance     string       `json:"balance"`
}

func (a *API) loadStatement(ctx context.Context, r *http.Request) (statementResponse, error) {
	query, err := parameters(r, "month", "known-at")
	if err != nil {
		return statementResponse{}, err
	}
	// The plus sign of a zone arrives as a space unless the client has encoded it.
	period, err := reports.ParsePeriod(query.Get("month"), strings.ReplaceAll(query.Get("known-at"), " ", "+"))
	if err != nil {
		return statementResponse{}, err
	}
	account, err := a.loadAccount(ctx, r)
	if err != nil {
		return statementResponse{}, err
	}
	response := statementResponse{Account: account.name, Month: query.Get("month"), KnownAt: period.KnownAt}
	lines := 0
	err = reports.Statement(ctx, a.db, account.name, period, func(line reports.StatementLine) error {
		if lines++; lines > maxStatementLines {
			return &commandhttp.Problem{
				Kind: "long-statement", Field: "month", Value: response.Month,
				Detail: fmt.Sprintf("the statement has more than %d lines", maxStatementLines),
			}
		}
		response.add(line)
		return nil
	})
	return response, err
}

func (s *statementResponse) add(line reports.StatementLine) {
	balance := line.Balance.String()
	if line.Kind == reports.OpeningLine {
		s.Commodities = append(s.Commodities, statementSection{Commodity: line.Commodity, Opening: balance, Postings: []statementPosting{}})
		return
	}
	section := &s.Commodities[len(s.Commodities)-1]
	if line.Kind == reports.ClosingLine {
		section.Closing = balance
		return
	}
	section.Postings = append(section.Postings, statementPosting{
		Date: line.Date, RecordedAt: line.RecordedAt, Entry: line.Entry, Description: line.Description,
		Amount: line.Amount.String(), Balance: balance,
	})
}
