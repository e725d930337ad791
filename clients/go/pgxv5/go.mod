module palisade.example/palisade/pgxv5

go 1.19

require (
	github.com/jackc/pgx/v5 v5.5.5
	palisade.example/palisade v0.1.0
)

replace palisade.example/palisade => ../
