// This file answers the questions about a text that statements.go leaves open.

package palisade

import "strings"

var (
	ordinaryVerbs = strings.Fields("SELECT INSERT UPDATE DELETE WITH")
	readingVerbs  = strings.Fields("SELECT WITH VALUES TABLE SHOW (")
	writingWords  = strings.Fields("INSERT UPDATE DELETE MERGE INTO")
	// Each other word before a parenthesis may be a function that writes.
	harmlessCalls = strings.Fields(`SELECT FROM JOIN ON USING WHERE AND OR NOT IN EXISTS ANY ALL AS BY VALUES UNION OVER FILTER
		CAST COALESCE NULLIF COUNT SUM MIN MAX AVG LOWER UPPER LENGTH NOW`)
)

// isOrdinary recognizes the most common work faster than classify. It ignores the comments that MySQL runs.
func isOrdinary(text string) bool {
	text = strings.TrimSuffix(strings.TrimSpace(text), ";")
	// sqlc puts the name of a query into a comment.
	if comment, rest, _ := strings.Cut(text, "\n"); strings.HasPrefix(comment, "-- ") && !strings.Contains(comment, "\r") {
		text = rest
	}
	for _, verb := range ordinaryVerbs {
		if len(text) >= len(verb) && strings.EqualFold(text[:len(verb)], verb) {
			return !strings.Contains(text, ";")
		}
	}
	return false
}

// mayWrite is false only for a text that plainly reads.
func (s store) mayWrite(text string) bool {
	for _, outline := range (&lexer{store: s, rest: text}).outlines() {
		words := strings.Split(strings.TrimSuffix(outline, " "), " ")
		if !contains(readingVerbs, words[0]) {
			return true
		}
		for index, word := range words[1:] {
			previous := words[index]
			isCall := word == "(" && (isLetter(previous[0]) || previous[0] == '\'') && !contains(harmlessCalls, previous)
			// The functions of SQLite don't write.
			if isCall && s != sqlite || contains(writingWords, word) && previous != "FOR" {
				return true
			}
		}
	}
	return false
}

func savepointName(text string) string {
	words := strings.Fields(strings.ReplaceAll(text, ";", " "))
	return strings.ToLower(strings.Trim(words[len(words)-1], "\"`"))
}
