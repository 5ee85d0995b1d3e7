package main

import (
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"strconv"

	"gorm.io/gorm"
)

// routes returns the API. A real one would take the user from the session, and check who owns an export.
func routes(exports Exports) http.Handler {
	// answer writes the current state of an export, or the error of the request.
	answer := func(w http.ResponseWriter, r *http.Request, id string, err error) {
		var export Export
		if err == nil {
			export, err = exports.Status(r.Context(), id)
		}
		switch {
		case errors.Is(err, gorm.ErrRecordNotFound):
			http.NotFound(w, r)
		case err != nil:
			log.Print(err)
			http.Error(w, "the request failed", http.StatusInternalServerError)
		default:
			w.Header().Set("Content-Type", "application/json")
			if err := json.NewEncoder(w).Encode(export); err != nil {
				log.Print(err)
			}
		}
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /users/{user}/exports", func(w http.ResponseWriter, r *http.Request) {
		key := r.Header.Get("Idempotency-Key")
		pages, err := strconv.Atoi(r.URL.Query().Get("pages"))
		if key == "" || err != nil || pages < 1 {
			http.Error(w, "send the header Idempotency-Key, and a positive number of pages", http.StatusBadRequest)
			return
		}
		id, err := exports.Request(r.Context(), r.PathValue("user"), key, pages, r.URL.Query().Has("urgent"))
		answer(w, r, id, err)
	})
	mux.HandleFunc("GET /exports/{id}", func(w http.ResponseWriter, r *http.Request) {
		answer(w, r, r.PathValue("id"), nil)
	})
	mux.HandleFunc("DELETE /exports/{id}", func(w http.ResponseWriter, r *http.Request) {
		answer(w, r, r.PathValue("id"), exports.Cancel(r.Context(), r.PathValue("id")))
	})
	return mux
}
