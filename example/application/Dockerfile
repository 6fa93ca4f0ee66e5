# The application is still on Python 3.11. cronstable brings its own interpreter.
FROM python:3.11-slim
COPY --from=cronstable-portable /opt/cronstable /opt/cronstable
RUN ln -s /opt/cronstable/bin/cronstable /usr/local/bin/ \
 && useradd --create-home app \
 && install -d -o app /var/lib/cronstable
WORKDIR /app
COPY requirements.txt ./
RUN pip install --no-cache-dir -r requirements.txt
COPY shop.py ./
COPY cronstable.d /etc/cronstable.d
ENV FLASK_APP=shop
USER app
CMD ["gunicorn", "--bind", "0.0.0.0:8000", "shop:app"]
