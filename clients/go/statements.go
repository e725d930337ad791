// This file says what a text of SQL does to its transaction. clients/statement-rules.txt has the rules.

package palisade

import (
	"regexp"
	"strings"
)

type statementKind string

const (
	beginKind       statementKind = "begin"
	endKind         statementKind = "end"
	chainKind       statementKind = "chain"
	undoKind        statementKind = "undo"
	savepointKind   statementKind = "savepoint"
	settingKind     statementKind = "setting"
	maintenanceKind statementKind = "maintenance"
	workKind        statementKind = "work"
	refusedKind     statementKind = "refused"
)

var (
	dollarQuote = regexp.MustCompile(`^\$([A-Za-z_[:^ascii:]][\w[:^ascii:]]*)?\$`)
	quotedWord  = regexp.MustCompile(`^.(\w{1,32})['"\x60\]]$`)
)

type statementRule struct {
	stores, name string
	pattern      *regexp.Regexp
}

func newRule(stores, name, pattern string) statementRule {
	return statementRule{stores, name, regexp.MustCompile("(?s)" + pattern)}
}

func (r statementRule) fits(s store, outline string) bool {
	return strings.Contains(r.stores, string(s)) && r.pattern.MatchString(outline)
}

// classify returns the kind of a text. The server's settings decide in which quotes a backslash escapes, so this tries each way.
func (s store) classify(text string) statementKind {
	start := (&lexer{rest: strings.TrimLeft(text, " \t\r\n")}).take(7)
	if s.hasTrait("ordinary", strings.ToUpper(start)) && !strings.Contains(text, ";") && !strings.Contains(text, "/*") {
		return workKind
	}
	kind := s.classifyWith(text, "")
	if s == sqlite || !strings.Contains(text, `\`) {
		return kind
	}
	ways := []string{`'`}
	if s == mysql {
		ways = append(ways, `'"`)
	}
	for _, escaping := range ways {
		if other := s.classifyWith(text, escaping); other != kind {
			kind = combine(kind, other)
		}
	}
	return kind
}

func (s store) classifyWith(text, escaping string) statementKind {
	outlines := (&lexer{store: s, rest: text, escaping: escaping}).outlines()
	if len(outlines) == 1 {
		return s.kindOf(outlines[0])
	}
	result := settingKind
	for _, outline := range outlines {
		switch kind := s.kindOf(outline); {
		case s.hasTrait("alone", outline):
			return refusedKind
		case kind == workKind, kind == maintenanceKind:
			result = workKind
		case kind != settingKind:
			return refusedKind
		}
	}
	return result
}

func combine(a, b statementKind) statementKind {
	if (a == workKind || a == settingKind) && (b == workKind || b == settingKind) {
		return workKind
	}
	return refusedKind
}

func (s store) kindOf(outline string) statementKind {
	for _, rule := range statementRules {
		if rule.fits(s, outline) {
			return statementKind(rule.name)
		}
	}
	return refusedKind
}

func (s store) hasTrait(trait, outline string) bool {
	for _, rule := range statementRules {
		if rule.name == trait && rule.fits(s, outline) {
			return true
		}
	}
	return false
}

// isCommit reports whether a text of the kind end or chain commits.
func (s store) isCommit(text string) bool {
	first, _, _ := strings.Cut((&lexer{store: s, rest: text}).outlines()[0], " ")
	return first == "COMMIT" || first == "END"
}

// executableComment is the token for a comment whose content MySQL runs.
const executableComment = "/*!"

type lexer struct {
	store store
	rest  string
	// escaping has the quotes in which a backslash escapes the next character.
	escaping string
	// In PostgreSQL, backslashes always escape in E'…', and in the strings that continue it.
	isEscapeString bool
}

func (l *lexer) outlines() (found []string) {
	isInBody := false
	for _, outline := range strings.Split(l.tokens(), "; ") {
		if isInBody && outline == "END " {
			isInBody = false
		} else if outline != "" {
			isInBody = isInBody || l.store.hasTrait("body", outline)
			found = append(found, outline)
		}
	}
	return found
}

// tokens returns all tokens, with a space after each.
func (l *lexer) tokens() string {
	var text strings.Builder
	for l.rest != "" {
		continuesEscapes := l.isEscapeString && l.isAt("'")
		if token := l.next(); token != "" {
			l.isEscapeString = continuesEscapes || l.store == postgres && token == "E" && l.isAt("'")
			text.WriteString(token)
			text.WriteByte(' ')
		}
	}
	return text.String()
}

// next returns the next token, or "" for space and comments.
func (l *lexer) next() string {
	switch first := l.rest[0]; {
	case first <= ' ':
		l.take(1)
	case l.store == sqlite && l.isAt("\ufeff"):
		l.take(len("\ufeff"))
	case l.isAtLineComment():
		l.skipLine()
	case l.store == mysql && (l.isAt("/*!") || l.isAt("/*M!")):
		l.take(2)
		return executableComment
	case l.isAt("/*"):
		l.skipComment()
	case first == '\'', first == '"', first == '`' && l.store != postgres:
		return l.quoted(first, strings.IndexByte(l.escaping, first) >= 0 || l.isEscapeString && first == '\'')
	case first == '[' && l.store == sqlite:
		return l.quoted(']', false)
	case first == '$' && l.store == postgres && dollarQuote.MatchString(l.rest):
		tag := l.take(len(dollarQuote.FindString(l.rest)))
		_, l.rest, _ = strings.Cut(l.rest, tag)
		return "'"
	case isLetter(first):
		return l.word()
	default:
		return l.take(1)
	}
	return ""
}

func (l *lexer) isAt(prefix string) bool { return strings.HasPrefix(l.rest, prefix) }

// take removes up to count bytes, and returns them.
func (l *lexer) take(count int) string {
	if count > len(l.rest) {
		count = len(l.rest)
	}
	taken := l.rest[:count]
	l.rest = l.rest[count:]
	return taken
}

func (l *lexer) isAtLineComment() bool {
	if l.store != mysql {
		return l.isAt("--")
	}
	return l.isAt("#") || l.isAt("--") && (len(l.rest) == 2 || l.rest[2] <= ' ' || l.rest[2] == 0x7f)
}

func (l *lexer) skipLine() {
	for l.rest != "" && !l.isAt("\n") && !(l.store == postgres && l.isAt("\r")) {
		l.take(1)
	}
}

func (l *lexer) skipComment() {
	l.take(2)
	for depth := 1; depth > 0 && l.rest != ""; l.take(1) {
		if l.isAt("*/") {
			depth--
			l.take(1)
		} else if l.store == postgres && l.isAt("/*") {
			depth++
			l.take(1)
		}
	}
}

// quoted needs no rule for a doubled quote, which ends one token and starts the next.
func (l *lexer) quoted(closing byte, hasEscapes bool) string {
	end := 1
	for ; end < len(l.rest) && l.rest[end] != closing; end++ {
		if hasEscapes && l.rest[end] == '\\' {
			end++
		}
	}
	if word := quotedWord.FindStringSubmatch(l.take(end + 1)); word != nil {
		return "'" + strings.ToUpper(word[1])
	}
	return "'"
}

func (l *lexer) word() string {
	end := 1
	for end < len(l.rest) && (isLetter(l.rest[end]) || strings.IndexByte("$0123456789", l.rest[end]) >= 0) {
		end++
	}
	return strings.ToUpper(l.take(end))
}

func isLetter(c byte) bool {
	return c == '_' || c >= 0x80 || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}
