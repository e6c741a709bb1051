//! Keeps the superseded methods that list keys.

use coracle_api::{KvList, KvPage};
use futures::stream::{self, Stream};

use crate::{Error, List};

#[doc(hidden)]
impl List {
    /// Superseded by [`Self::read_page`].
    pub async fn page(&self, cursor: Option<&str>) -> Result<KvList, Error> {
        self.client.request_json(self.call.clone().query_some("cursor", cursor)).await
    }

    /// Renamed to [`Self::read_page`].
    pub async fn page_v2(&self, cursor: Option<&str>) -> Result<KvPage, Error> {
        self.read_page(cursor).await
    }

    /// Superseded by [`Self::read_all`].
    pub async fn all(&self) -> Result<KvList, Error> {
        let mut list = self.page(None).await?;
        while let Some(cursor) = list.next_cursor.take() {
            let page = self.page(Some(&cursor)).await?;
            list.items.extend(page.items);
            list.prefixes.extend(page.prefixes);
            list.next_cursor = page.next_cursor;
        }
        Ok(list)
    }

    /// Superseded by [`Self::read_pages`].
    pub fn pages(self) -> impl Stream<Item = Result<KvList, Error>> + Send {
        stream::unfold(Some((self, None::<String>)), |state| async move {
            let (list, cursor) = state?;
            match list.page(cursor.as_deref()).await {
                Ok(page) => {
                    let next = page.next_cursor.clone().map(|cursor| (list, Some(cursor)));
                    Some((Ok(page), next))
                }
                Err(error) => Some((Err(error), None)),
            }
        })
    }
}
