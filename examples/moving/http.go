package main

import (
	"database/sql"
	"errors"
	"net/http"
	"net/mail"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
)

// routes returns the shop's API, which is the same in all phases. It has no authentication.
func (s *shop) routes() (http.Handler, error) {
	api, err := commandhttp.New(commandhttp.Config{Bus: s.app.Bus(), Caller: commandhttp.Anonymous})
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	for pattern, handle := range map[string]func(*http.Request) (any, error){
		"POST /customers": s.post, "POST /customers/{id}/{field}": s.post, "GET /customers/{id}": s.get, "DELETE /customers/{id}": s.forget,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			result, err := handle(r)
			if err == nil {
				err = commandhttp.WriteJSON(w, http.StatusOK, result)
			}
			if err != nil {
				api.WriteError(w, r, translate(err))
			}
		})
	}
	// The old table is written in the transaction of each command, so no read has to wait for it.
	middleware := api.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL})
	return http.MaxBytesHandler(middleware(mux), 4096), nil
}

func invalid(remedy string) error { return &commandhttp.Problem{Kind: "syntax", Remedy: remedy} }

// post makes the change that a form describes, and returns the customer's ID.
func (s *shop) post(r *http.Request) (any, error) {
	id, key := r.PathValue("id"), r.Header.Get("Idempotency-Key")
	email, name := strings.ToLower(r.FormValue("email")), r.FormValue("name")
	address, _ := mail.ParseAddress(email)
	validEmail := isText(email) && address != nil && address.Address == email
	cents, centsErr := strconv.ParseInt(r.FormValue("cents"), 10, 32)
	var c change
	switch field := r.PathValue("field"); {
	case !isText(key):
		return nil, invalid("send an Idempotency-Key of 1 to 200 bytes")
	case field == "" && validEmail && isText(name):
		id = uuid.NewSHA1(uuid.NameSpaceURL, []byte(key)).String() // the same for a retry, and never used again
		c = SignUp{id, email, name}
	case field == "email" && validEmail && isText(id):
		c = ChangeEmail{id, email}
	case field == "credit" && centsErr == nil && isText(id):
		c = AddCredit{cents}
	default:
		return nil, invalid("post email and name to /customers, email to /customers/ID/email, or cents to /customers/ID/credit")
	}
	return id, s.write(r.Context(), r.URL.Path+" "+key, id, c)
}

func isText(s string) bool {
	return s != "" && len(s) <= 200 && utf8.ValidString(s) && !strings.ContainsFunc(s, unicode.IsControl)
}

// get is an old reader: it knows only the table.
func (s *shop) get(r *http.Request) (any, error) {
	if !isText(r.PathValue("id")) {
		return nil, ErrUnknown
	}
	var c Customer
	err := s.db.QueryRowContext(r.Context(), "SELECT email, name, credit FROM customers WHERE id = $1", r.PathValue("id")).
		Scan(&c.Email, &c.Name, &c.Credit)
	return c, err
}

// forget starts an erasure, which also deletes the row. It does so in every phase, because the streams still hold
// personal values after the shop has gone back.
func (s *shop) forget(r *http.Request) (any, error) {
	if _, err := s.get(r); err != nil {
		return nil, err
	}
	id := r.PathValue("id")
	return id, s.app.Erasures().Start(r.Context(), erasure.Request{Subject: id, Actor: "shop", Reason: "the customer has asked"})
}

// translate gives a refusal the same error, whether the table or a command has refused. ErrCredit is declared with
// aggregate.Refuses, so it gets 422 and its code from either.
func translate(err error) error {
	var constraint string
	if violation, ok := errors.AsType[*pgconn.PgError](err); ok {
		constraint = violation.ConstraintName
	}
	switch {
	case errors.Is(err, ErrUnknown), errors.Is(err, sql.ErrNoRows), errors.Is(err, privacy.ErrForgotten):
		return &commandhttp.Problem{Kind: "not-found", Detail: ErrUnknown.Error()}
	case errors.Is(err, eventstore.ErrTaken), constraint == "customers_email_key":
		return &commandhttp.Problem{Kind: "value-taken", Detail: "the address is taken"}
	case constraint == "customers_credit_check":
		return ErrCredit
	}
	return err
}
