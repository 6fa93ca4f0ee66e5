# The application is still on Python 3.11. cronstable brings its own interpreter.
FROM python:3.11-slim
RUN useradd --create-home app
WORKDIR /app
COPY requirements.txt ./
RUN pip install --no-cache-dir -r requirements.txt

COPY --from=cronstable-portable /opt/cronstable /opt/cronstable
RUN ln -s /opt/cronstable/bin/cronstable /usr/local/bin/ && install -d -o app /var/lib/cronstable
COPY cronstable.d /etc/cronstable.d

COPY shop.py ./
ENV FLASK_APP=shop
USER app
CMD ["gunicorn", "--bind", "0.0.0.0:8000", "shop:app"]
