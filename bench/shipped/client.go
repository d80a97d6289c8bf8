package shipped

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
)

const tokenHeader = "Consistency-Token"

// line is a posting or a balance.
type line struct {
	Account   string `json:"account"`
	Amount    int64  `json:"amount,string"`
	Commodity string `json:"commodity"`
}

func accountName(account int) string { return "assets:" + strconv.Itoa(account) }

// post stores one entry with the given amount for each account, and returns its token.
func (s *Service) post(ctx context.Context, amounts map[int]int64) (token string, _ error) {
	var postings []line
	for account, amount := range amounts {
		postings = append(postings, line{accountName(account), amount, "EUR"})
	}
	body, err := json.Marshal(map[string]any{"date": "2025-01-31", "description": "Transfer", "postings": postings})
	if err != nil {
		return "", err
	}
	header := http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {rand.Text()}}
	_, token, err = s.call(ctx, http.MethodPost, "/entries", header, body)
	if err != nil {
		return "", err
	}
	for account, amount := range amounts {
		s.balances[account].Add(amount)
	}
	return token, nil
}

func (s *Service) get(ctx context.Context, path, token string) ([]byte, error) {
	body, _, err := s.call(ctx, http.MethodGet, path, http.Header{tokenHeader: {token}}, nil)
	return body, err
}

// checkBalances reads the balances at path, and compares those of the accounts from first to last.
func (s *Service) checkBalances(ctx context.Context, path, token string, first, last int) error {
	body, err := s.get(ctx, path, token)
	if err != nil {
		return err
	}
	var response struct{ Balances []line }
	if err := json.Unmarshal(body, &response); err != nil {
		return err
	}
	balances := map[string]int64{}
	for _, l := range response.Balances {
		balances[l.Account] = l.Amount
	}
	for account := first; account <= last; account++ {
		if got, want := balances[accountName(account)], s.balances[account].Load(); got != want {
			return fmt.Errorf("the balance of %s is %d, want %d", accountName(account), got, want)
		}
	}
	return nil
}

// call fails unless the request succeeds, so a server cannot gain by rejecting requests.
func (s *Service) call(ctx context.Context, method, path string, header http.Header, body []byte) (answer []byte, token string, _ error) {
	request, err := http.NewRequestWithContext(ctx, method, s.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, "", err
	}
	request.Header = header
	response, err := s.client.Do(request)
	if err != nil {
		return nil, "", err
	}
	defer response.Body.Close()
	answer, err = io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusCreated {
		return nil, "", fmt.Errorf("%s %s: %s: %s", method, path, response.Status, answer)
	}
	return answer, response.Header.Get(tokenHeader), err
}
