import pandas
from sqlalchemy import create_engine

engine = create_engine("postgresql+psycopg://")
frame = pandas.read_sql("SELECT nextval('runs') AS run", engine)
print("ready", flush=True)
pandas.read_sql("SELECT wait_for_second_run()", engine)
frame.to_sql("orders", engine, if_exists="replace", index=False)
