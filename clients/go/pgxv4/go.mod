module palisade.example/palisade/pgxv4

go 1.19

require (
	github.com/jackc/pgconn v1.11.0
	github.com/jackc/pgproto3/v2 v2.2.0
	github.com/jackc/pgx/v4 v4.15.0
	palisade.example/palisade v0.1.0
)

replace palisade.example/palisade => ../
